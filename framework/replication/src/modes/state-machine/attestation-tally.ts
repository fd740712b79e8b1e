import {
  type Attestation,
  type ByteReader,
  type ByteWriter,
  type Digest,
  type Epoch,
  readDigest,
  ReplicaId,
  SURGE_REPLICA,
} from "@lockstep/core"

/**
 * A checkpoint for which f+1 replicas have reported the same digests, where f is the number of replicas that
 * may be faulty. At least one of those replicas is correct, so the checkpoint is correct.
 */
export interface StableCheckpoint {
  readonly seq: number
  readonly chain: Digest
  readonly state: Digest
}

/**
 * The two quorum sizes for a checkpoint. A checkpoint is stable (trusted to be correct) once `votes` replicas
 * have reported the same digest. A checkpoint is durable (able to survive failures) once `holders` replicas
 * have persisted it.
 */
export interface CheckpointQuorum {
  /**
   * Number of matching checkpoint attestations needed to be sure that one comes from a correct replica. This
   * is f+1 if up to f replicas may report wrong results, and otherwise 1.
   */
  readonly votes: number
  /**
   * Number of replicas that must persist a checkpoint so that it survives f failures. This is f+1 if each
   * replica stores a full copy. With erasure coding, it is f plus the number of data shards.
   */
  readonly holders: number
  /**
   * Whether the copy on the disk of an upgrade's temporary voter counts towards `holders`. Default: it does
   * not, so the log is never truncated on the strength of that disk.
   */
  readonly countsSurge?: boolean
  /**
   * Whether a voter's excess attestations are dropped in the order in which their positions first appeared, as in all
   * versions of Lockstep, which replicated state must keep to. Default: the lowest positions are dropped, so that the
   * latest attestation of a voter that has lagged counts.
   */
  readonly isReplicated?: boolean
}

/**
 * Maximum number of checkpoint attestations kept for each voter. The oldest are dropped first, so memory
 * stays bounded while the tally waits for a lagging replica.
 */
const PENDING_MAX = 16

/**
 * Counts attestations, which are log entries in which a replica reports the digests of its checkpoint. A
 * checkpoint becomes stable once enough attestations match. All replicas read the same log, so all replicas
 * see a checkpoint become stable at the same entry.
 */
export class CheckpointAttestationTally {
  readonly #quorum: CheckpointQuorum
  #voters: ReadonlyArray<ReplicaId>
  /**
   * The voters' attestations, keyed by the checkpoint's log position and then by voter. A voter cannot change
   * the digests that it first reported for a position.
   */
  readonly #attestations = new Map<number, Map<ReplicaId, Attestation>>()
  #stable: StableCheckpoint | undefined
  #durable: StableCheckpoint | undefined
  /** The latest position that all voters have attested. It is not serialized. */
  #completeSeq = 0

  constructor(quorum: CheckpointQuorum, voters: ReadonlyArray<ReplicaId>) {
    this.#quorum = quorum
    this.#voters = voters
  }

  /** The latest checkpoint that f+1 replicas agree on. */
  get stable(): StableCheckpoint | undefined {
    return this.#stable
  }

  /**
   * The latest checkpoint that enough replicas (`CheckpointQuorum.holders`) have persisted to survive
   * failures. Log entries before this checkpoint may be deleted.
   */
  get durable(): StableCheckpoint | undefined {
    return this.#durable
  }

  /** The position of a checkpoint at which no f+1 of all voters agree, unless they agree at a later one. */
  get disputed(): number | undefined {
    return this.#completeSeq > (this.#stable?.seq ?? 0) ? this.#completeSeq : undefined
  }

  /** The voters that keep the stable checkpoint from becoming durable. Empty if it is, or predates the roster. */
  get awaited(): ReadonlyArray<ReplicaId> {
    const stable = this.#stable
    const attested = this.#attestations.get(stable?.seq ?? 0)
    if (stable === undefined || attested === undefined || stable.seq === this.#durable?.seq) return []
    return this.#voters.filter((voter) => {
      const own = attested.get(voter)
      return own?.durable !== true || !isSame(own, stable)
    })
  }

  /**
   * Returns the report (attestation) that `replica` made for the checkpoint at log position `seq`. Returns
   * undefined if the tally has no such report or has dropped it.
   */
  attested(seq: number, replica: ReplicaId): Attestation | undefined {
    return this.#attestations.get(seq)?.get(replica)
  }

  /**
   * Switches to the voters of a new roster. Discards the attestations collected so far, because attestations
   * made under different rosters must not be counted together. Checkpoints that are already stable or durable
   * remain so.
   */
  adopt(voters: ReadonlyArray<ReplicaId>): void {
    this.#voters = voters
    this.#attestations.clear()
  }

  add(attestation: Attestation): void {
    const { replica, seq } = attestation
    if (!this.#voters.includes(replica) || seq < (this.#durable?.seq ?? 0)) return
    let attested = this.#attestations.get(seq)
    if (attested === undefined) this.#attestations.set(seq, (attested = new Map()))
    const earlier = attested.get(replica)
    // A replica may upgrade its attestation to durable, but not change the digests.
    if (earlier !== undefined && (!attestation.durable || !isSame(earlier, attestation))) return
    attested.set(replica, attestation)
    if (attested.size === this.#voters.length) this.#completeSeq = Math.max(this.#completeSeq, seq)
    const alike = this.#alike(attestation)
    const checkpoint = { seq, chain: attestation.chain, state: attestation.state }
    if (alike.length >= this.#quorum.votes && seq > (this.#stable?.seq ?? 0)) this.#stable = checkpoint
    if (alike.filter(this.#isKept).length >= this.#quorum.holders && seq > (this.#durable?.seq ?? 0))
      this.#durable = checkpoint
    this.#forget(replica)
  }

  /**
   * Serializes the whole tally. A replica that restores the tally from these bytes reaches the same state as
   * a replica that read the attestations from the log.
   */
  write(writer: ByteWriter): void {
    for (const checkpoint of [this.#stable, this.#durable]) {
      writer.varint(checkpoint?.seq ?? 0)
      if (checkpoint !== undefined) writeState(writer, checkpoint)
    }
    writer.varint(this.#attestations.size)
    for (const [seq, byReplica] of this.#attestations) {
      writer.varint(seq)
      writer.varint(byReplica.size)
      for (const [replica, { epoch, durable, chain, state }] of byReplica) {
        writer.string(replica)
        writer.varint(epoch)
        writer.byte(durable ? 1 : 0)
        writeState(writer, { chain, state })
      }
    }
  }

  /** Restores the state serialized by `write`. Throws Malformed. */
  read(reader: ByteReader): void {
    const checkpoint = (): StableCheckpoint | undefined => {
      const seq = reader.varint()
      return seq === 0 ? undefined : { seq, ...readState(reader) }
    }
    this.#stable = checkpoint()
    this.#durable = checkpoint()
    this.#attestations.clear()
    for (let left = reader.count(); left > 0; left--) {
      const seq = reader.varint()
      const byReplica = new Map<ReplicaId, Attestation>()
      for (let more = reader.count(); more > 0; more--) {
        const replica = reader.name(ReplicaId)
        const epoch = reader.varint() as Epoch // written from an Epoch
        const durable = reader.flag()
        byReplica.set(replica, { _tag: "Attestation", replica, epoch, seq, durable, ...readState(reader) })
      }
      this.#attestations.set(seq, byReplica)
    }
  }

  readonly #isKept = ({ replica, durable }: Attestation): boolean => {
    // In a smaller roster, no voter is an extra one: earlier versions of Lockstep did not reserve the name.
    const isTemporary = replica === SURGE_REPLICA && this.#voters.length >= 2 * this.#quorum.holders
    return durable && (!isTemporary || this.#quorum.countsSurge === true)
  }

  #alike(attestation: Attestation): ReadonlyArray<Attestation> {
    const attested = this.#attestations.get(attestation.seq)?.values() ?? []
    return [...attested].filter((other) => isSame(other, attestation))
  }

  /**
   * Drops attestations to bound memory. First drops all reports for positions before the latest durable
   * checkpoint. Then keeps only the newest `PENDING_MAX` reports from `replica`. The limit applies to each
   * voter separately, because a faulty voter could otherwise flood the tally.
   */
  #forget(replica: ReplicaId): void {
    for (const seq of this.#attestations.keys())
      if (seq < (this.#durable?.seq ?? 0)) this.#attestations.delete(seq)
    const own = [...this.#attestations].filter(([, byReplica]) => byReplica.has(replica))
    if (this.#quorum.isReplicated !== true) own.sort(([a], [b]) => a - b)
    for (const [seq, byReplica] of own.slice(0, Math.max(0, own.length - PENDING_MAX))) {
      byReplica.delete(replica)
      if (byReplica.size === 0) this.#attestations.delete(seq)
    }
  }
}

function isSame(a: StableCheckpoint, b: StableCheckpoint): boolean {
  return a.state === b.state && a.chain === b.chain
}

function writeState(writer: ByteWriter, { chain, state }: Pick<StableCheckpoint, "chain" | "state">): void {
  writer.ascii(chain)
  writer.ascii(state)
}

function readState(reader: ByteReader): Pick<StableCheckpoint, "chain" | "state"> {
  return { chain: readDigest(reader), state: readDigest(reader) }
}
