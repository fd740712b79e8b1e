import { FifoMap, invariant, type ReplicaId } from "@lockstep/core"
import type { ClientCounts, ClientOutput } from "../../protocol/mode.ts"
import type { Decision } from "../../protocol/decision.ts"
import type { BatchVoteCollector } from "./batch-vote-collector.ts"
import type { ReceivedVote } from "./vote-inbox.ts"
import { VoterHealth } from "./voter-health.ts"
import type { VoteQuorum } from "./pending-batch.ts"

/** Maximum number of decided batches retained to check late votes. */
const SETTLED_MAX = 1024
/**
 * Maximum total size of the outcomes of decided batches that are retained to check late votes. The newest
 * batch is retained even if it alone exceeds this limit.
 */
const SETTLED_BYTES_MAX = 16 * 1024 * 1024

type Dissent = ClientOutput<never> & { readonly _tag: "Dissent" }
type Late = ClientOutput<never> & { readonly _tag: "Late" }

/**
 * Compares each replica's vote on a batch with the result that the quorum decided, including votes that
 * arrive after the decision. Counts the matching votes, and reports the differing ones.
 */
export class DecidedVoteAuditor {
  /** Number of votes that matched the decision, by replica. */
  readonly #matches = new Map<ReplicaId, number>()
  /** Number of votes that differed from the quorum's result, by replica. */
  readonly #dissents = new Map<ReplicaId, number>()
  readonly #health = new VoterHealth()
  /** The vote tallies of batches that are already decided, but on which some replicas have not voted yet. */
  readonly #open = new FifoMap<{ readonly ballot: BatchVoteCollector; readonly bytes: number }>()
  #bytes = 0

  get counts(): Pick<ClientCounts, "matched" | "matches" | "dissents"> {
    let matched = 0
    for (const count of this.#matches.values()) matched += count
    return { matched, matches: this.#matches, dissents: this.#dissents }
  }

  /** Returns how many more of the healthy voters may fail before the quorum is lost. */
  margin(quorum: VoteQuorum, nowMs: number): number | undefined {
    return this.#health.margin(quorum, nowMs)
  }

  /** Records a decision, and returns a `Dissent` output for each replica that voted differently. */
  decided(
    { number, ballot }: { readonly number: number; readonly ballot: BatchVoteCollector },
    { match, dissent, missing }: Decision,
    nowMs: number,
  ): ReadonlyArray<Dissent> {
    for (const replica of match) this.#match(replica)
    this.#health.decided(missing, nowMs)
    if (missing.length > 0) this.#remember(number, ballot)
    return dissent.map((replica) => this.#dissent(ballot, replica))
  }

  /**
   * Compares a vote that arrived after its batch was decided with the decided result. Returns a `Late`
   * output, plus a `Dissent` output if the vote differs. Returns nothing if the batch is not tracked or the
   * vote is not counted.
   */
  late(received: ReceivedVote): ReadonlyArray<Dissent | Late> {
    const { number } = received.statement
    const ballot = this.#open.get(number)?.ballot
    const decided = ballot?.statement
    if (ballot === undefined || decided === undefined) return []
    if (ballot.add(received) !== "counted") return []
    if (ballot.missing.length === 0) this.#forget(number)
    const { replica, spans } = received.vote
    const isMatch = ballot.statementOf(replica) === decided
    const late: Late = { _tag: "Late", replica, seq: decided.seq, isMatch, spans }
    if (!isMatch) return [late, this.#dissent(ballot, replica)]
    this.#match(replica)
    return [late]
  }

  /**
   * Handles a membership change: stops waiting for late votes on decided batches, and resets the record of
   * voter health.
   */
  adopt(): void {
    this.#open.clear()
    this.#bytes = 0
    this.#health.clear()
  }

  #remember(number: number, ballot: BatchVoteCollector): void {
    this.#forget(number)
    const bytes = ballot.bytes
    this.#open.set(number, { ballot, bytes })
    this.#bytes += bytes
    while (this.#open.size > SETTLED_MAX || (this.#bytes > SETTLED_BYTES_MAX && this.#open.size > 1))
      this.#bytes -= this.#open.shift()?.bytes ?? 0
  }

  #forget(number: number): void {
    this.#bytes -= this.#open.get(number)?.bytes ?? 0
    this.#open.delete(number)
  }

  #match(replica: ReplicaId): void {
    countOne(this.#matches, replica)
    this.#health.matched(replica)
  }

  #dissent(ballot: BatchVoteCollector, replica: ReplicaId): Dissent {
    countOne(this.#dissents, replica)
    this.#health.differed(replica)
    const [decided, voted] = [ballot.statement, ballot.statementOf(replica)]
    invariant(
      decided !== undefined && voted !== undefined,
      "to report that a replica disagreed with the quorum, the client must have both the replica's result and the quorum's result",
    )
    return {
      _tag: "Dissent",
      replica,
      seq: decided.seq,
      expected: decided.outcomes,
      actual: voted.outcomes,
      differing: () => ballot.differing(replica),
    }
  }
}

function countOne(counts: Map<ReplicaId, number>, replica: ReplicaId): void {
  counts.set(replica, (counts.get(replica) ?? 0) + 1)
}
