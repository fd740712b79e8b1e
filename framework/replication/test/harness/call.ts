import type { LockstepError, Outcome } from "@lockstep/core"
import type { ClientOutput, Decision, SubmittedCall } from "@lockstep/replication"

/** A call of a test, and what came of it: that alone is compared, the rest can be read. */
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

  /** How often its caller was told something: once, if all is well. */
  get settled(): number {
    return this.#settled
  }
  /** Where the batch is that it was answered in, how that was decided, and which command of it this was. */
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

  /** The same call, issued once more. */
  again(): Call {
    return new Call(this.#submission)
  }
}

/** What a call returned; a failed one fails the test that reads it. */
export function value(call: Call): unknown {
  if (call.outcome?._tag === "Returned") return call.outcome.value
  throw new Error(
    `${call.member} did not return: ${JSON.stringify(call.outcome ?? call.error?.message ?? "open")}`,
  )
}
