import type { Outcome } from "@lockstep/core"

/**
 * Limits a client's in-flight batches. The limit shrinks when replicas postpone its commands because its
 * session holds too many undelivered results. As in TCP (RFC 5681), it halves on a postponed batch and grows
 * by one per executed batch.
 */
export class SendWindow {
  readonly #max: number
  #size: number
  /** The last batch was postponed while no other reply was expected soon. */
  #wasAlone = false

  constructor(max: number) {
    this.#max = this.#size = max
  }

  /**
   * Whether another batch may be sent. `prompt` counts the in-flight batches whose replies are expected soon:
   * only those count against a reduced limit, so a stuck batch does not block others.
   */
  admits(inFlight: number, prompt = (): number => 0): boolean {
    return inFlight < this.#max && (this.#size === this.#max || prompt() < this.#size)
  }

  /**
   * Adjusts the limit after a reply in which `executed` commands ran. Returns true if the session is
   * permanently full: twice in a row, nothing was executed while no other reply was expected. The session's
   * results are then pinned by a batch that is stuck or may still be retried.
   */
  handleReply(executed: number, prompt: () => number): boolean {
    const others = executed > 0 ? undefined : prompt()
    const isFull = this.#wasAlone && others === 0
    this.#size = others === undefined ? Math.min(this.#max, this.#size + 1) : Math.max(1, others >> 1)
    this.#wasAlone = others === 0 && !isFull
    return isFull
  }
}

/**
 * Returns the outcomes before the first postponed command. The commands from there on were not executed, and
 * will not be under these numbers.
 */
export function executedOutcomesOf(outcomes: ReadonlyArray<Outcome>): ReadonlyArray<Outcome> {
  return isPostponed(outcomes.at(-1)) ? outcomes.slice(0, outcomes.findIndex(isPostponed)) : outcomes
}

/** Whether these outcomes report that the replicas have evicted the batch's session. */
export function isSessionExpired([first]: ReadonlyArray<Outcome>): boolean {
  return first?._tag === "Refused" && first.reason === "SessionExpired"
}

function isPostponed(outcome: Outcome | undefined): boolean {
  return outcome?._tag === "Refused" && outcome.reason === "Postponed"
}
