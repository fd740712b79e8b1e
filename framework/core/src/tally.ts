import type { ReplicaId } from "./ids.ts"

/** The state of the voting on one batch. */
export type VoteTallyStatus =
  | { readonly _tag: "Waiting" }
  /** Enough replicas voted for this statement. */
  | { readonly _tag: "Decided"; readonly statement: string }
  /**
   * The replicas disagree so much that no result can get enough matching votes, regardless of how the
   * remaining replicas vote.
   */
  | { readonly _tag: "Impossible" }

/**
 * Counts the replicas' votes on one batch of commands. Each vote carries a statement: the batch's log
 * position and a digest of its outcomes. The batch is decided once `needed` distinct replicas vote for the
 * same statement. With at most f faulty replicas and `needed` = f+1, at least one of those replicas is
 * correct.
 *
 * A correct replica makes one statement per log position. The tally ignores a second, different statement for
 * the same position (equivocation).
 *
 * A batch that the client resent may be in the log at two positions. A replica's vote for the later position
 * then replaces its vote for the earlier position. The two votes can report different outcomes if the replica
 * evicted the stored result in between.
 */
export class VoteTally {
  readonly #needed: number
  readonly #replicas: ReadonlyArray<ReplicaId>
  readonly #votes = new Map<ReplicaId, string>()
  readonly #positions = new Map<ReplicaId, number>()
  #status: VoteTallyStatus = WAITING

  constructor(options: { readonly needed: number; readonly replicas: ReadonlyArray<ReplicaId> }) {
    this.#needed = options.needed
    this.#replicas = options.replicas
  }

  get status(): VoteTallyStatus {
    return this.#status
  }

  /** Each replica's latest statement, in order of arrival. */
  get votes(): ReadonlyMap<ReplicaId, string> {
    return this.#votes
  }

  /** Replicas that have not voted. */
  get missing(): ReadonlyArray<ReplicaId> {
    return this.#replicas.filter((replica) => !this.#votes.has(replica))
  }

  /**
   * Counts one replica's vote for `statement`, the encoded result that the replica reports. `position` is the
   * log position at which the replica says it executed the batch. Returns `"stranger"` if the replica is not
   * one of the voters.
   */
  add(
    replica: ReplicaId,
    statement: string,
    position = 0,
  ): "counted" | "repeated" | "superseded" | "equivocated" | "stranger" {
    if (!this.#replicas.includes(replica)) return "stranger"
    const earlier = this.#votes.get(replica)
    if (earlier === statement) return "repeated"
    const before = this.#positions.get(replica)
    if (before !== undefined && position < before) return "superseded"
    if (before === position) return "equivocated"
    // A decision is final.
    if (before !== undefined && this.#status._tag === "Decided") return "superseded"
    this.#votes.set(replica, statement)
    this.#positions.set(replica, position)
    if (this.#status._tag !== "Decided") this.#status = this.#evaluate(statement)
    return "counted"
  }

  #evaluate(latest: string): VoteTallyStatus {
    if (this.#count(latest) >= this.#needed) return { _tag: "Decided", statement: latest }
    for (const [replica, statement] of this.#votes)
      if (this.#couldReach(statement, this.#positions.get(replica) ?? 0) >= this.#needed) return WAITING
    const silent = this.#replicas.length - this.#votes.size
    return silent >= this.#needed ? WAITING : IMPOSSIBLE
  }

  #count(statement: string): number {
    let equal = 0
    for (const other of this.#votes.values()) if (other === statement) equal++
    return equal
  }

  /**
   * Returns the highest number of votes that `statement` could still get. The number is the sum of three
   * groups: replicas that already voted for `statement`, replicas that have not voted, and replicas that
   * voted for a log position before `position`. The last group may still vote again.
   */
  #couldReach(statement: string, position: number): number {
    let possible = this.#replicas.length - this.#votes.size
    for (const [replica, other] of this.#votes)
      if (other === statement || (this.#positions.get(replica) ?? 0) < position) possible++
    return possible
  }
}

const WAITING: VoteTallyStatus = { _tag: "Waiting" }
const IMPOSSIBLE: VoteTallyStatus = { _tag: "Impossible" }
