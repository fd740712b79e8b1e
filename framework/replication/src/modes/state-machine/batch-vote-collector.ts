import {
  decodeOutcomes,
  digest,
  type Digest,
  type Outcome,
  type ReplicaId,
  splitOutcomes,
  type VoteTallyStatus,
  type VoteStatement,
  VoteTally,
  type Testimony,
  type Vote,
  type VoteTraceSpanIds,
} from "@lockstep/core"
import type { Decision } from "../../protocol/decision.ts"
import type { ReceivedVote } from "./vote-inbox.ts"

/**
 * Collects the replicas' votes on the result of one batch. A vote states only a digest of the result, and the
 * encoded result is sent alongside it. Once a quorum agrees on a digest, a result that matches the digest is
 * trusted, even if only one replica sent it.
 */
export class BatchVoteCollector {
  readonly #needed: number
  readonly #count: number
  readonly #tally: VoteTally
  /** The decoded content of each distinct vote, keyed by its encoded text. */
  readonly #statements = new Map<string, VoteStatement>()
  readonly #bodies = new Map<ReplicaId, OutcomeParts>()
  readonly #spans = new Map<ReplicaId, VoteTraceSpanIds>()
  #outcomes: Buffer | undefined
  #firstVoteMs = 0

  constructor(options: {
    readonly needed: number
    readonly replicas: ReadonlyArray<ReplicaId>
    readonly count: number
  }) {
    this.#needed = options.needed
    this.#count = options.count
    this.#tally = new VoteTally(options)
  }

  get standing(): VoteTallyStatus {
    return this.#tally.status
  }

  get missing(): ReadonlyArray<ReplicaId> {
    return this.#tally.missing
  }

  /**
   * Whether enough replicas have voted that at least one of them must be correct. A correct replica votes
   * only after executing the batch, so this proves that the batch is in the log.
   */
  get ordered(): boolean {
    return this.#tally.votes.size >= this.#needed
  }

  add({ vote, statement }: ReceivedVote, nowMs = 0): ReturnType<VoteTally["add"]> {
    if (this.#tally.votes.size === 0) this.#firstVoteMs = nowMs
    const result = this.#tally.add(vote.replica, vote.statement, statement.seq)
    if (result !== "counted" && result !== "repeated") return result
    // Keep one object per text: statements are compared by identity, and a text may be decoded twice.
    if (!this.#statements.has(vote.statement)) this.#statements.set(vote.statement, statement)
    if (vote.parts > 0) this.#collect(vote)
    if (vote.spans !== undefined) this.#spans.set(vote.replica, vote.spans)
    return result
  }

  /**
   * The vote content (log position and result digest) on which a quorum of replicas agrees. Undefined until
   * there is such a quorum.
   */
  get statement(): VoteStatement | undefined {
    const { status } = this.#tally
    return status._tag === "Decided" ? this.#statements.get(status.statement) : undefined
  }

  /**
   * Returns the content (log position and result digest) of the latest vote from the given replica, or
   * undefined if that replica has not voted.
   */
  statementOf(replica: ReplicaId): VoteStatement | undefined {
    return this.#statements.get(this.#tally.votes.get(replica) ?? "")
  }

  /**
   * The encoded command results on which a quorum agreed. Undefined until a replica has sent results that
   * match the agreed digest.
   */
  get decided(): Buffer | undefined {
    if (this.#outcomes !== undefined) return this.#outcomes
    const wanted = this.statement?.outcomes
    if (wanted === undefined) return undefined
    for (const [replica, body] of this.#bodies) {
      if (this.statementOf(replica) !== this.statement) continue
      const bytes = body.whole()
      if (bytes === undefined) continue
      if (digest(bytes) === wanted) return (this.#outcomes = bytes)
      this.#bodies.delete(replica)
    }
    return undefined
  }

  /**
   * Total size, in bytes, of the encoded results that this collector has received from replicas and still
   * holds.
   */
  get bytes(): number {
    let bytes = 0
    for (const body of this.#bodies.values()) bytes += body.bytes
    return bytes
  }

  /**
   * The replicas that voted for the result on which a quorum agreed, and that can therefore supply the
   * encoded result.
   */
  get holders(): ReadonlyArray<ReplicaId> {
    const status = this.#tally.status
    if (status._tag !== "Decided") return []
    const holders: Array<ReplicaId> = []
    for (const [replica, voted] of this.#tally.votes) if (voted === status.statement) holders.push(replica)
    return holders
  }

  /**
   * Summary of the votes so far. Lists the replicas that voted for the agreed result, the replicas that voted
   * for a different result, and the replicas that have not voted. Also gives the arrival time of the first
   * vote.
   */
  get decision(): Decision {
    const match = this.holders
    const dissent = match.length === this.#tally.votes.size ? NO_REPLICAS : this.#dissenters(match)
    return { firstVoteMs: this.#firstVoteMs, match, dissent, missing: this.missing, spans: this.#spans }
  }

  #dissenters(match: ReadonlyArray<ReplicaId>): ReadonlyArray<ReplicaId> {
    return [...this.#tally.votes.keys()].filter((replica) => !match.includes(replica))
  }

  /**
   * Returns the indexes of the commands for which the given replica's result differs from the result that the
   * quorum agreed on. Returns an empty list if that replica's encoded results have not been received.
   */
  differing(replica: ReplicaId): ReadonlyArray<number> {
    const [voted, decided] = [this.#bodies.get(replica)?.whole(), this.decided]
    const statement = this.statementOf(replica)
    if (voted === undefined || decided === undefined || statement === undefined) return []
    if (digest(voted) !== statement.outcomes) return []
    try {
      const right = splitOutcomes(decided, this.#count)
      return splitOutcomes(voted, this.#count).flatMap((bytes, index) =>
        right[index]?.equals(bytes) === true ? [] : [index],
      )
    } catch {
      return [] // a faulty replica may send any bytes
    }
  }

  /** Returns each replica's vote on the command at `index`, for error reports. */
  testimonies(index: number): ReadonlyArray<Testimony> {
    return [...this.#tally.votes.keys()].flatMap((replica) => {
      const statement = this.statementOf(replica)
      if (statement === undefined) return []
      const { seq, outcomes } = statement
      return [{ replica, seq, digest: outcomes, outcome: this.#outcomeOf(replica, outcomes, index) }]
    })
  }

  #outcomeOf(replica: ReplicaId, wanted: Digest, index: number): Outcome | undefined {
    const bytes = this.#bodies.get(replica)?.whole()
    if (bytes === undefined || digest(bytes) !== wanted) return undefined
    try {
      return decodeOutcomes(bytes, this.#count)[index]
    } catch {
      return undefined // a faulty replica may send any bytes
    }
  }

  #collect(vote: Vote): void {
    let body = this.#bodies.get(vote.replica)
    if (body === undefined || body.parts !== vote.parts)
      this.#bodies.set(vote.replica, (body = new OutcomeParts(vote.parts)))
    body.add(vote.part, vote.bytes)
  }
}

const NO_REPLICAS: ReadonlyArray<never> = []

/** Reassembles the outcome bytes that one replica sent in one or more messages. */
class OutcomeParts {
  readonly parts: number
  readonly #received: Array<Buffer | undefined> = []
  #missing: number
  /** Number of bytes received so far. */
  bytes = 0

  constructor(parts: number) {
    this.parts = parts
    this.#missing = parts
  }

  add(part: number, bytes: Buffer): void {
    if (this.#received[part] === undefined) this.#missing--
    this.bytes += bytes.length - (this.#received[part]?.length ?? 0)
    this.#received[part] = bytes
  }

  whole(): Buffer | undefined {
    if (this.#missing > 0) return undefined
    const [only] = this.#received
    return this.parts === 1 ? only : Buffer.concat(this.#received as ReadonlyArray<Buffer>) // no part is missing
  }
}
