import type { LockstepError, Outcome } from "@lockstep/core"
import type { ClientOutput, Decision, SubmittedCall } from "@lockstep/replication"

/**
 * A test call and its result. Only `outcome` and `error` are own properties, so equality assertions ignore
 * the rest.
 */
export class Call implements SubmittedCall {
  outcome?: Outcome
  error?: LockstepError
  readonly #submission: SubmittedCall
  #settled = 0
  #batch:
    | { readonly seq: number | undefined; readonly decision: Decision | undefined; readonly index: number }
    | undefined

  constructor(submission: SubmittedCall) {
    this.#submission = submission
  }

  get type() {
    return this.#submission.type
  }
  get member() {
    return this.#submission.member
  }
  get key() {
    return this.#submission.key
  }
  get args() {
    return this.#submission.args
  }
  get trace() {
    return this.#submission.trace
  }
  get reads() {
    return this.#submission.reads
  }
  get isLong() {
    return this.#submission.isLong ?? false
  }

  /** How many times the call was settled. Should be exactly 1 once it has ended. */
  get settled(): number {
    return this.#settled
  }
  /** Log position of the batch that settled the call. `decision` and `index` refer to the same batch. */
  get seq(): number | undefined {
    return this.#batch?.seq
  }
  get decision(): Decision | undefined {
    return this.#batch?.decision
  }
  get index(): number | undefined {
    return this.#batch?.index
  }

  answer({ outcomes, seq, decision }: ClientOutput<Call> & { _tag: "Settle" }, index: number): void {
    const outcome = outcomes[index]
    if (outcome === undefined) return
    this.outcome = outcome
    this.#batch = { seq, decision, index }
    this.#settled++
  }

  fail(error: LockstepError): void {
    this.error = error
    this.#settled++
  }

  /** Returns an unsettled copy of this call. */
  again(): Call {
    return new Call(this.#submission)
  }
}

/** Returns the call's result, or throws if it did not return one. */
export function value(call: Call): unknown {
  if (call.outcome?._tag === "Returned") return call.outcome.value
  throw new Error(
    `${call.member} did not return: ${JSON.stringify(call.outcome ?? call.error?.message ?? "open")}`,
  )
}
