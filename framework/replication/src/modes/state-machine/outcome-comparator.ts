import { type Action, RUN_CANCEL_METHOD, RUN_STATUS_METHOD, VALUES_METHOD } from "@lockstep/actor"
import {
  type StoredBatchResult,
  type Batch,
  decodeOutcomes,
  decodeVoteStatement,
  decodeVote,
  encode,
  invariant,
  Malformed,
  type Outcome,
  splitOutcomes,
  decode,
} from "@lockstep/core"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import { BatchVoteCollector } from "./batch-vote-collector.ts"
import type { RecordedExecution, RecordedExecutions } from "./recording-actor-table.ts"

/** A call for which the build under test produced a different outcome than the voters. */
export interface OutcomeDifference {
  readonly seq: number
  readonly type: string
  readonly key: string
  readonly member: string
  readonly voted: Outcome
  readonly own: Outcome
  /** Present if the outcomes are equal, but the messages, timers or events are not. */
  readonly actions?: {
    readonly voted: ReadonlyArray<Action>
    readonly own: ReadonlyArray<Action>
  }
}

/** The work of both builds at one log entry. Votes do not cover it, so the running build must be at hand. */
interface BothExecutions {
  readonly voted: RecordedExecutions
  readonly own: RecordedExecutions
}

/** Comparison results for one method: how many calls were compared, and how many differed. */
export interface MethodOutcomeComparison {
  readonly compared: number
  readonly differing: number
  /** The differing call with the lowest log position. */
  readonly first: OutcomeDifference | undefined
}

/** A batch that is still waiting for the voters' decision or for the local result. */
interface OpenBatch {
  readonly ballot: BatchVoteCollector
  own?: { readonly batch: Batch; readonly answer: StoredBatchResult }
  bytes: number
}

/**
 * Approximate memory limit for batches that are waiting to be compared. Above the limit, the oldest batches
 * are dropped without being compared.
 */
const BYTES_MAX = 64 * 1024 * 1024
const OVERHEAD_BYTES = 1024

/**
 * Compares the results of a build under test with the results that f+1 voting replicas sent to callers. For
 * each batch, the local result and the replicas' votes may arrive in either order.
 */
export class OutcomeComparator {
  readonly #of: Pick<ReplicaOptions, "partition" | "roster">
  readonly #needed: number
  readonly #open = new Map<string, OpenBatch>()
  readonly #methods = new Map<string, MethodOutcomeComparison>()
  #bytes = 0

  constructor(of: Pick<ReplicaOptions, "partition" | "roster">, needed: number) {
    this.#of = of
    this.#needed = needed
  }

  /** Comparison results for each actor method, keyed by `<class name>.<method name>`. */
  get methods(): ReadonlyMap<string, MethodOutcomeComparison> {
    return this.#methods
  }

  /**
   * Records the result that the build under test computed for a batch. The result is compared with the
   * replicas' result once a quorum of replicas agrees on one.
   */
  executed(batch: Batch, answer: StoredBatchResult, entryBytes: number): void {
    const open = this.#grow(answer, entryBytes + answer.outcomes.length)
    open.own = { batch, answer }
    this.#settle(open)
  }

  /** Records a vote that a replica sent to any caller. */
  handleVote(from: string, bytes: Uint8Array): void {
    const { partition, roster } = this.#of
    try {
      const vote = decodeVote(bytes)
      const statement = decodeVoteStatement(vote.statement)
      if (vote.replica !== from || !roster.voters.includes(vote.replica)) return
      if (statement.partition !== partition || statement.epoch !== roster.epoch) return
      const open = this.#grow(statement, bytes.length)
      open.ballot.add({ vote, statement })
      this.#settle(open)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
    }
  }

  #grow(of: Named, bytes: number): OpenBatch {
    for (const name of this.#open.keys()) {
      if (this.#bytes <= BYTES_MAX) break
      this.#close(name)
    }
    const open = this.#open.get(nameOf(of)) ?? {
      ballot: new BatchVoteCollector({
        needed: this.#needed,
        replicas: this.#of.roster.voters,
        count: of.count,
      }),
      bytes: 0,
    }
    this.#open.set(nameOf(of), open)
    open.bytes += bytes + OVERHEAD_BYTES
    this.#bytes += bytes + OVERHEAD_BYTES
    return open
  }

  #close(name: string): void {
    this.#bytes -= this.#open.get(name)?.bytes ?? 0
    this.#open.delete(name)
  }

  #settle({ own, ballot: { decided } }: OpenBatch): void {
    if (own === undefined || decided === undefined) return
    this.#close(nameOf(own.answer))
    this.compare(own.batch, own.answer, decided)
  }

  /**
   * Compares the locally computed result of a batch with the reference result `decided`, call by call, and
   * updates the per-method counts.
   */
  compare(
    batch: Batch,
    { seq, count, outcomes }: StoredBatchResult,
    decided: Uint8Array,
    both?: BothExecutions,
  ): void {
    const [theirs, ours] = [splitOutcomes(decided, count), splitOutcomes(outcomes, count)]
    for (const [index, { method, key }] of batch.commands.entries()) {
      const [name, voted, mine] = [batch.methods[method], theirs[index], ours[index]]
      invariant(
        name !== undefined && voted !== undefined && mine !== undefined,
        "each compared call must have a method name and a result from both builds",
      )
      // A run's status is no result of the application, and shows the durations that a new build may change.
      if (name.member === RUN_STATUS_METHOD.name || name.member === RUN_CANCEL_METHOD.name) continue
      if (name.member === VALUES_METHOD.name) continue
      const actions = differingActionsOf(both?.voted.get(index), both?.own.get(index))
      this.#compareCall({ seq, ...name, key }, { voted, own: mine }, actions)
    }
  }

  /** Compares the handlers of the messages and timers that both builds have executed at the log position `seq`. */
  compareHandlers(seq: number, both: BothExecutions): void {
    for (const [id, own] of both.own) {
      const [voted, { type, key, member }] = [both.voted.get(id), own]
      if (own.outcome === undefined || voted?.outcome === undefined) continue
      // An earlier difference, which was noted, can give one id to different messages.
      if (voted.type !== type || voted.key !== key || voted.member !== member) continue
      const outcomes = { voted: voted.outcome, own: own.outcome }
      this.#compareCall({ seq, type, key, member }, outcomes, differingActionsOf(voted, own))
    }
  }

  #compareCall(
    call: Pick<OutcomeDifference, "seq" | "type" | "key" | "member">,
    { voted, own }: { readonly voted: Uint8Array; readonly own: Uint8Array },
    actions: OutcomeDifference["actions"],
  ): void {
    const isSameOutcome =
      Buffer.compare(voted, own) === 0 || identityOf(outcomeIn(voted)) === identityOf(outcomeIn(own))
    const difference =
      isSameOutcome && actions === undefined
        ? undefined
        : {
            ...call,
            voted: outcomeIn(voted),
            own: outcomeIn(own),
            ...(isSameOutcome && actions && { actions }),
          }
    this.#note(`${call.type}.${call.member}`, difference)
  }

  #note(method: string, difference: OutcomeDifference | undefined): void {
    const { compared = 0, differing = 0, first } = this.#methods.get(method) ?? {}
    this.#methods.set(method, {
      compared: compared + 1,
      differing: differing + (difference === undefined ? 0 : 1),
      first:
        difference !== undefined && (first === undefined || difference.seq < first.seq) ? difference : first,
    })
  }
}

function differingActionsOf(
  voted: RecordedExecution | undefined,
  own: RecordedExecution | undefined,
): OutcomeDifference["actions"] {
  const actions = { voted: voted?.actions ?? [], own: own?.actions ?? [] }
  if (actions.voted.length + actions.own.length === 0) return undefined
  const [theirs, ours] = [actions.voted, actions.own].map((all) => all.map(identityOf).join())
  return theirs === ours ? undefined : actions
}

/**
 * Earlier execution rules sort the keys of results, arguments and events, and word the refusal of an erased actor
 * differently. Neither is a difference between builds.
 */
function identityOf(one: Outcome | Action): string {
  if (one._tag === "Refused" && one.reason === "StateUnsupported") return one.reason
  const parts = Object.entries(one).map(([name, part]) =>
    encode(name === "args" || name === "event" ? decode(part) : part),
  )
  return Buffer.concat(parts).toString("hex")
}

type Named = Pick<StoredBatchResult, "seq" | "count">

/**
 * Returns the map key for a batch, based on its log position. The position is unique, because a log entry
 * holds only one batch.
 */
function nameOf({ seq, count }: Named): string {
  return `${seq} ${count}`
}

function outcomeIn(bytes: Uint8Array): Outcome {
  return decodeOutcomes(bytes, 1)[0] as Outcome // exactly one was decoded
}
