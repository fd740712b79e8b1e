import type { StateMachineEnvelope } from "../entries.ts"
import { agreesOnCode } from "./rules.ts"

/** The facts that tell whether the log names the code of its calls, as of the last entry that the replica has read. */
interface Records {
  /** True once the log names an active build. */
  readonly isStated: boolean
  /** The version of the execution rules that apply. */
  readonly semantics: number
}

/**
 * Holds a replica back while it has executed calls whose code the log does not name, and its own code is in doubt.
 * Earlier rules recorded no code with erasure coding or without data directories, and other code could give those calls
 * other results.
 */
export class UnrecordedCalls {
  readonly #doubt: string | undefined
  readonly #records: () => Records
  #hasCalls = false

  constructor(doubt: string | undefined, records: () => Records) {
    this.#doubt = doubt
    this.#records = records
  }

  /** True while the replica must send no results, announce no build and attest no checkpoint. */
  get isAwaited(): boolean {
    if (!this.#hasCalls) return false
    const { isStated, semantics } = this.#records()
    return !isStated && !agreesOnCode(semantics)
  }

  get waitReason(): string | undefined {
    return this.isAwaited ? this.#doubt : undefined
  }

  read(envelope: StateMachineEnvelope | undefined): void {
    if (this.#doubt === undefined) return
    this.#hasCalls ||= envelope?._tag === "Batch" || envelope?._tag === "Messaging"
  }
}
