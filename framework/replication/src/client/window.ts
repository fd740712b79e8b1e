import type { Outcome } from "@lockstep/core"

/**
 * How many batches of a client may be in flight: fewer while replicas execute nothing more for it, because they keep too many answers that are
 * still on their way to it. (Half as many then, and one more for each batch that is executed, as TCP does it: RFC 5681.)
 */
export class Window {
  readonly #max: number
  #size: number
  /** The last batch was postponed, and no other answer was to come soon. */
  #wasAlone = false

  constructor(max: number) {
    this.#max = this.#size = max
  }

  /** `prompt` counts those in flight whose answers are to come soon: what is stuck must not hold up the others. */
  admits(inFlight: number, prompt = (): number => 0): boolean {
    return inFlight < this.#max && (this.#size === this.#max || prompt() < this.#size)
  }

  /**
   * A batch was answered, and so many of its commands were executed. Yields whether its session stays full: twice, nothing was executed although no other
   * answer was to come soon. What replicas keep there is behind a batch that is stuck, or for whose answer somebody might still ask.
   */
  answered(executed: number, prompt: () => number): boolean {
    const others = executed > 0 ? undefined : prompt()
    const isFull = this.#wasAlone && others === 0
    this.#size = others === undefined ? Math.min(this.#max, this.#size + 1) : Math.max(1, others >> 1)
    this.#wasAlone = others === 0 && !isFull
    return isFull
  }
}

/** The outcomes of what was executed: the commands behind that are postponed, nobody has executed them, or will. */
export function executedOf(outcomes: ReadonlyArray<Outcome>): ReadonlyArray<Outcome> {
  return isPostponed(outcomes.at(-1)) ? outcomes.slice(0, outcomes.findIndex(isPostponed)) : outcomes
}

/** Nobody knows the session of this batch any more. */
export function isExpired([first]: ReadonlyArray<Outcome>): boolean {
  return first?._tag === "Refused" && first.reason === "SessionExpired"
}

function isPostponed(outcome: Outcome | undefined): boolean {
  return outcome?._tag === "Refused" && outcome.reason === "Postponed"
}
