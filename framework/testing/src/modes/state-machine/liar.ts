import {
  bucketDigest,
  EMPTY_BUCKET,
  type CanonicalValue,
  ByteWriter,
  type Digest,
  decodeEnvelope,
  decodeOutcomes,
  decodePeerReport,
  decodeVoteStatement,
  decodeVote,
  digest,
  encodePeerReport,
  encodeVoteStatement,
  encodeVote,
  type Outcome,
  ReplicaId,
  rootDigestOf,
  type VoteStatement,
  writeRefusedOutcome,
  writeReturnedOutcome,
  writeThrownErrorOutcome,
  CORE_ENTRIES,
} from "@lockstep/core"
import {
  decodeCheckpointHeader,
  encodeCheckpointHeader,
  type CheckpointTransferSource,
  type ReplicaOutput,
  type TransferReply,
} from "@lockstep/replication"
import type { Random } from "../../scheduler/random.ts"

/**
 * The ways in which a simulated Byzantine replica can falsify its messages. The list does not include
 * corrupted actor state, which the simulator produces by running deliberately buggy actor code.
 */
export const BYZANTINE_BEHAVIOURS = [
  /** Votes for a wrong result. */
  "wrong-value",
  /** Sends correct results to some clients and wrong results to others. */
  "two-faced",
  /** The replica resends one of its earlier votes, instead of its vote on the current result. */
  "replayed-vote",
  /** The replica's vote states a wrong log position. */
  "other-seq",
  /** The replica reports a wrong hash of the log entries that it has read. */
  "other-chain",
  /** The replica sends a vote whose result bytes do not match the result digest in the same vote. */
  "wrong-bytes",
  /** The replica's vote states a wrong sequence number for the client's batch of commands. */
  "other-number",
  /** The replica sends corrupted checkpoint chunks to a peer that is downloading a checkpoint. */
  "wrong-chunk",
  /**
   * The replica serves peers a checkpoint with corrupted rows, and recomputes the digests so that the
   * checkpoint looks valid.
   */
  "forged-checkpoint",
  /** The replica announces a wrong state digest for its checkpoint. */
  "wrong-state-attested",
  /** The replica sends its vote under another replica's name. */
  "false-name",
  /** Sends random bytes. */
  "garbage",
  /** The replica does not send its vote. */
  "silence",
] as const

export type ByzantineBehaviour = (typeof BYZANTINE_BEHAVIOURS)[number]

/**
 * Makes a replica Byzantine: sits between its protocol and the network, and falsifies some of its outputs.
 */
export class ByzantineMessageFalsifier {
  readonly #random: Random
  readonly #lies: ReadonlyArray<ByzantineBehaviour>
  readonly #rate: number
  /**
   * A number that is mixed into falsified values, so that different Byzantine replicas send different wrong
   * values. Colluding replicas share the same number.
   */
  readonly #salt: number
  /** Whether the replica has started lying. Until then it behaves correctly. */
  readonly isActive: () => boolean
  readonly #sentVotes: Array<ReplicaOutput & { _tag: "Send" }> = []
  #healed = false

  constructor(options: {
    readonly random: Random
    readonly lies: ReadonlyArray<ByzantineBehaviour>
    /** Fraction of messages to falsify. */
    readonly rate: number
    readonly salt: number
    readonly isActive: () => boolean
  }) {
    this.#random = options.random
    this.#lies = options.lies
    this.#rate = options.rate
    this.#salt = options.salt
    this.isActive = options.isActive
  }

  distort(outputs: ReadonlyArray<ReplicaOutput>): ReadonlyArray<ReplicaOutput> {
    if (this.#healed || this.#lies.length === 0) return outputs
    return outputs.flatMap((output) => this.#distortOne(output))
  }

  /**
   * Returns the source from which this replica serves checkpoints to peers. While the replica is using the
   * `"forged-checkpoint"` lie, the source returns corrupted checkpoints. Otherwise the source is `disk`
   * itself.
   */
  forgeCheckpoints(disk: CheckpointTransferSource): CheckpointTransferSource {
    if (!this.#lies.includes("forged-checkpoint") || !this.isActive()) return disk
    const bucket = (seq: number, index: number): ReadonlyMap<string, Uint8Array> => {
      const rows = disk.bucket(seq, index)
      return new Map([...rows].map(([id, bytes]) => [id, id.startsWith("actor") ? flipped(bytes) : bytes]))
    }
    const manifest = (seq: number): ReturnType<CheckpointTransferSource["manifest"]> => {
      const right = disk.manifest(seq)
      if (right === undefined) return undefined
      const buckets = right.buckets.map((held, index) =>
        held === EMPTY_BUCKET ? held : bucketDigest(bucket(seq, index)),
      )
      return {
        buckets,
        header: encodeCheckpointHeader({
          ...decodeCheckpointHeader(right.header),
          root: rootDigestOf(buckets),
        }),
      }
    }
    return { manifest, bucket }
  }

  /** Corrupts some of the checkpoint chunks that are sent to a peer. */
  distortAnswers(answers: ReadonlyArray<TransferReply>): ReadonlyArray<TransferReply> {
    if (!this.#lies.includes("wrong-chunk") || !this.isActive()) return answers
    return answers.map((answer) =>
      answer._tag === "Piece" && this.#random.chance(this.#rate)
        ? { ...answer, bytes: flipped(answer.bytes) }
        : answer,
    )
  }

  /** Stops falsifying the protocol's outputs. */
  heal(): void {
    this.#healed = true
  }

  #distortOne(output: ReplicaOutput): ReadonlyArray<ReplicaOutput> {
    if (
      output._tag === "SendToPeer" &&
      this.#lies.includes("other-chain") &&
      this.#random.chance(this.#rate)
    ) {
      const report = decodePeerReport(output.bytes)
      return [{ ...output, bytes: encodePeerReport({ ...report, chain: this.#wrongDigest(report.chain) }) }]
    }
    if (output._tag === "Append" && this.#lies.includes("wrong-state-attested")) {
      const attestation = decodeEnvelope(output.bytes)
      if (attestation._tag !== "Attestation") return [output]
      const state = this.#wrongDigest(attestation.state)
      return [{ ...output, bytes: CORE_ENTRIES.encode("Attestation", { ...attestation, state }) }]
    }
    if (output._tag !== "Send") return [output]
    this.#sentVotes.push(output)
    if (this.#sentVotes.length > 64) this.#sentVotes.shift()
    if (!this.#random.chance(this.#rate)) return [output]
    return this.#lie(this.#random.pick(this.#lies), output)
  }

  #lie(lie: ByzantineBehaviour, honest: ReplicaOutput & { _tag: "Send" }): ReadonlyArray<ReplicaOutput> {
    switch (lie) {
      case "wrong-value":
        return [this.#withOutcomes(honest, (outcomes) => this.#wrongOutcomes(outcomes))]
      case "two-faced":
        return isOdd(honest.to)
          ? [this.#withOutcomes(honest, (outcomes) => this.#wrongOutcomes(outcomes))]
          : [honest]
      case "replayed-vote":
        return [{ ...this.#random.pick(this.#sentVotes), to: honest.to }]
      case "other-seq":
        return [this.#withStatement(honest, ({ seq }) => ({ seq: seq + 1 + this.#salt }))]
      case "other-chain":
        return [this.#withStatement(honest, ({ chain }) => ({ chain: this.#wrongDigest(chain) }))]
      case "other-number":
        return [this.#withStatement(honest, ({ number }) => ({ number: number + this.#salt }))]
      case "wrong-bytes":
        return [{ ...honest, bytes: flipped(honest.bytes) }]
      case "false-name": {
        const { statement, bytes } = decodeVote(honest.bytes)
        const [vote] = encodeVote(ReplicaId(`r${this.#random.integer(0, 4)}`), latin1(statement), bytes)
        return vote === undefined ? [] : [{ ...honest, bytes: vote }]
      }
      case "garbage":
        return [{ ...honest, bytes: Buffer.from(this.#random.bits().toString(36)) }]
      case "wrong-state-attested":
      case "wrong-chunk":
      case "forged-checkpoint":
        return [honest]
      case "silence":
        return []
    }
  }

  /**
   * Returns a copy of the vote `honest` whose command results are altered by `change`. The digest in the vote
   * is recomputed to match the altered results.
   */
  #withOutcomes(
    honest: ReplicaOutput & { _tag: "Send" },
    change: (outcomes: ReadonlyArray<Outcome>) => ReadonlyArray<Outcome>,
  ): ReplicaOutput & { _tag: "Send" } {
    const vote = decodeVote(honest.bytes)
    const statement = decodeVoteStatement(vote.statement)
    if (vote.parts !== 1 || statement.count === 0)
      return this.#withStatement(honest, ({ outcomes }) => ({ outcomes: this.#wrongDigest(outcomes) }))
    const wrong = encodeAll(change(decodeOutcomes(vote.bytes, statement.count)))
    const [bytes] = encodeVote(
      vote.replica,
      encodeVoteStatement({ ...statement, outcomes: digest(wrong) }),
      wrong,
    )
    return bytes === undefined ? honest : { ...honest, bytes }
  }

  /**
   * Returns a falsified copy of the vote `honest`. The callback `claim` receives the vote's true fields, such
   * as the log position and the result digest. The fields that `claim` returns replace the true ones in the
   * copy.
   */
  #withStatement(
    honest: ReplicaOutput & { _tag: "Send" },
    claim: (statement: VoteStatement) => Partial<VoteStatement>,
  ): ReplicaOutput & { _tag: "Send" } {
    const vote = decodeVote(honest.bytes)
    const statement = decodeVoteStatement(vote.statement)
    const claimed = encodeVoteStatement({ ...statement, ...claim(statement) })
    const [bytes] = encodeVote(vote.replica, claimed, vote.parts === 1 ? vote.bytes : undefined)
    return bytes === undefined ? honest : { ...honest, bytes }
  }

  #wrongOutcomes(outcomes: ReadonlyArray<Outcome>): ReadonlyArray<Outcome> {
    return outcomes.map((outcome) => {
      if (outcome._tag === "Returned") return { ...outcome, value: falsifyValue(outcome.value, this.#salt) }
      return { _tag: "Returned", value: this.#salt }
    })
  }

  #wrongDigest(right: Digest): Digest {
    return digest(`${right} as told by ${this.#salt}`)
  }
}

/** Returns a plausible value that differs from `value`. Different salts give different values. */
function falsifyValue(value: CanonicalValue, salt: number): CanonicalValue {
  switch (typeof value) {
    case "number":
      return value + 1 + salt
    case "bigint":
      return value + BigInt(1 + salt)
    case "string":
      return `${value}!${salt}`
    case "boolean":
      return `${!value}, says ${salt}`
    default:
      return Array.isArray(value) ? [...(value as ReadonlyArray<CanonicalValue>), salt] : { wrong: salt } // an array of values
  }
}

function encodeAll(outcomes: ReadonlyArray<Outcome>): Buffer {
  const writer = new ByteWriter()
  for (const outcome of outcomes) {
    if (outcome._tag === "Returned") writeReturnedOutcome(writer, outcome.value)
    else if (outcome._tag === "Threw") writeThrownErrorOutcome(writer, outcome.code, outcome.data)
    else writeRefusedOutcome(writer, outcome.reason, outcome.detail)
  }
  return writer.take()
}

function flipped(bytes: Uint8Array): Uint8Array {
  const wrong = Buffer.from(bytes)
  const last = wrong.length - 1
  wrong[last] = (wrong[last] ?? 0) ^ 1
  return wrong
}

function isOdd(name: string): boolean {
  return name.charCodeAt(name.length - 1) % 2 === 1
}

function latin1(text: string): Buffer {
  return Buffer.from(text, "latin1")
}
