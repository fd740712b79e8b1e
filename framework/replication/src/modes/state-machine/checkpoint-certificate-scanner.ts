import {
  type Attestation,
  type Entry,
  Epoch,
  rosterRejectionReason,
  type ReplicaId,
  type Roster,
  CORE_ENTRIES,
} from "@lockstep/core"
import {
  type CheckpointQuorum,
  CheckpointAttestationTally,
  type StableCheckpoint,
} from "./attestation-tally.ts"

/**
 * Interval, in ticks, between rereads of the roster. Applies only while the log contains checkpoint
 * attestations made under a newer roster than the scanner knows.
 */
const ROSTER_REFRESH_TICKS = 8
const EARLY_ATTESTATIONS_MAX = 8
const SUPERSEDED_MAX = 8

/**
 * Finds certified checkpoints by scanning the log without executing it. Each replica appends an attestation
 * with the digest of its checkpoint. A checkpoint is certified once f+1 replicas have attested the same
 * digest.
 */
export class CheckpointCertificateScanner {
  /** The position to scan from: the start of the part of the log that still exists. */
  from: number
  readonly #quorum: CheckpointQuorum
  readonly #stability: CheckpointAttestationTally
  /** Counts a checkpoint as durable once it has enough shards to be read. Undefined for whole copies. */
  readonly #readable: CheckpointAttestationTally | undefined
  #roster: Roster
  /** The log's latest roster, which the scan has yet to reach, and the position at which it takes effect. */
  #next: { readonly roster: Roster; readonly since: number } | undefined
  /** The holders of the checkpoint at `seq`, which was the latest certified one when the roster last changed. */
  #former: { readonly voters: ReadonlyArray<ReplicaId>; readonly seq: number } = { voters: [], seq: 0 }
  /** Whether the known roster is outdated, because the log contains an attestation from a later epoch. */
  #isOutdated = false
  #outdatedTicks = 0
  /** Each replica's last such attestations. They count if the operator repeats their roster's truncated entry. */
  #early = new Map<ReplicaId, ReadonlyArray<Attestation>>()
  /** Before this position, `#roster` also stands in for earlier rosters. One of any f+1 of its voters is correct. */
  #latestSince = 0
  #superseded: ReadonlyArray<StableCheckpoint> = []

  /**
   * Creates a scanner. `roster` is the latest known membership of the group. The scanner counts checkpoint
   * attestations only from the voters in that roster.
   */
  constructor(options: {
    readonly from: number
    readonly roster: Roster
    readonly quorum: CheckpointQuorum
    /** The number of shards that restore a checkpoint, if replicas store shards. */
    readonly dataShards?: number | undefined
  }) {
    this.from = options.from
    this.#quorum = options.quorum
    this.#roster = options.roster
    this.#stability = new CheckpointAttestationTally(options.quorum, options.roster.voters)
    const { quorum, dataShards: holders, roster } = options
    if (holders !== undefined)
      this.#readable = new CheckpointAttestationTally({ ...quorum, holders }, roster.voters)
  }

  /** The latest checkpoint whose digest a quorum agrees on. */
  get stable(): StableCheckpoint | undefined {
    return this.#stability.stable
  }

  /** The latest checkpoint that enough replicas have persisted. */
  get durable(): StableCheckpoint | undefined {
    return this.#stability.durable
  }

  /**
   * The checkpoints that a replica may fetch, in order of preference:
   *
   * 1. The latest checkpoint that enough replicas have persisted.
   * 2. The latest checkpoint that has just enough shards.
   * 3. The latest checkpoint whose digest a quorum agrees on.
   *
   * The others are fallbacks, because a membership change may have left too few shards of the first.
   */
  get all(): ReadonlyArray<StableCheckpoint> {
    const { durable, stable } = this.#stability
    const known = new Map([durable, this.#readable?.durable, stable].map((one) => [one?.seq, one])).values()
    // The log must continue right after the checkpoint. It may still hold attestations of older ones.
    return [...known].flatMap((certificate) =>
      certificate === undefined || certificate.seq + 1 < this.from ? [] : [certificate],
    )
  }

  /** The last durable checkpoints before the latest. A takeover keeps one of them, and discards the later ones. */
  get superseded(): ReadonlyArray<StableCheckpoint> {
    return this.#superseded.filter(({ seq }) => seq + 1 >= this.from)
  }

  /** Replicas that may have checkpoints: voters and standbys, and removed voters until their successors store one. */
  get holders(): ReadonlyArray<ReplicaId> {
    const former = (this.durable?.seq ?? 0) <= this.#former.seq ? this.#former.voters : []
    return [...new Set([...this.#roster.voters, ...this.#roster.standbys, ...former])]
  }

  /**
   * Restarts the scan at position `from`, after the replica has connected to the log. `roster` is the current
   * membership, read from the stream's metadata because the log entry that introduced it may have been
   * truncated. `since` is the position of that log entry.
   *
   * The scanner uses earlier rosters for the entries before `since`, because their voters may have attested a
   * checkpoint that the new voters do not have yet. That needs the preceding roster, or an `earlier` one after which
   * the log has every change. Where it lacks a roster, it counts what the voters of a later one have attested.
   */
  attached(from: number, roster: Roster, since: number | undefined, earlier?: Roster): void {
    this.from = from
    this.#next = undefined
    // The metadata may lag behind the log.
    this.#latestSince = roster.epoch < this.#roster.epoch ? Infinity : (since ?? 0)
    if (roster.epoch <= this.#roster.epoch) return
    if (earlier !== undefined && earlier.epoch > this.#roster.epoch) this.#adopt(earlier)
    const isReached = earlier !== undefined || roster.epoch === this.#roster.epoch + 1
    if (since === undefined) return this.#adopt(roster)
    if (!isReached) this.#adopt({ ...roster, epoch: Epoch(roster.epoch - 1) })
    this.#next = { roster, since }
  }

  /**
   * Returns whether the replica should reread the roster from the stream's metadata. A reread is needed if
   * the log contains attestations made under a newer roster, but the entry that introduced that roster was
   * truncated. Call once per tick.
   */
  needsRoster(): boolean {
    return this.#isOutdated && ++this.#outdatedTicks % ROSTER_REFRESH_TICKS === 0
  }

  /** Scans entries for attestations and roster changes. Executes nothing. */
  read(entries: ReadonlyArray<Entry>): void {
    for (const entry of entries) {
      if (this.#next !== undefined && entry.seq >= this.#next.since) this.#adopt(this.#next.roster)
      const envelope = CORE_ENTRIES.read(entry)
      if (envelope?._tag === "Reconfiguration") this.#follow(envelope.roster, entry.source)
      else if (envelope?._tag === "Attestation") this.#handleAttestation(envelope, entry.seq)
    }
  }

  #handleAttestation(attestation: Attestation, at = Infinity): void {
    if (attestation.epoch > this.#roster.epoch) {
      this.#isOutdated = true
      const earlier = this.#early.get(attestation.replica) ?? []
      this.#early.set(attestation.replica, [...earlier, attestation].slice(-EARLY_ATTESTATIONS_MAX))
    }
    const isCounted = at < this.#latestSince && attestation.epoch < this.#roster.epoch
    if (attestation.epoch !== this.#roster.epoch && !isCounted) return
    const before = this.durable
    this.#stability.add(attestation)
    this.#readable?.add(attestation)
    if (before !== undefined && before.seq !== this.durable?.seq)
      this.#superseded = [before, ...this.#superseded].slice(0, SUPERSEDED_MAX)
  }

  #follow(next: Roster, source: string): void {
    const stated = { source, current: this.#roster, quorum: this.#quorum.votes }
    if (rosterRejectionReason(next, stated) === undefined) this.#adopt(next)
  }

  #adopt(roster: Roster): void {
    const { stable } = this.#stability
    if (stable !== undefined) this.#former = { voters: this.holders, seq: stable.seq }
    this.#roster = roster
    this.#next = undefined
    this.#isOutdated = false
    this.#stability.adopt(roster.voters)
    this.#readable?.adopt(roster.voters)
    const early = [...this.#early.values()].flat()
    this.#early = new Map()
    for (const attestation of early) this.#handleAttestation(attestation)
  }
}
