import type { Outcome } from "@lockstep/core"

/**
 * Congestion window that limits how many batches a client has in flight. Replicas postpone a client's
 * commands when they hold too many results that the client has not yet confirmed receiving. As in TCP (RFC
 * 5681), the window halves when a batch is postponed, and grows by one when a batch is executed.
 */
export class SendWindow {
  readonly #max: number
  #size: number
  /**
   * True if the replicas postponed the whole previous batch at a time when the client expected no other reply
   * soon. If this happens twice in a row, the session is considered full.
   */
  #wasAlone = false

  constructor(max: number) {
    this.#max = this.#size = max
  }

  /**
   * Returns whether the client may send another batch while `inFlight` batches await replies. `prompt`
   * returns how many of those replies are expected soon. When the window has shrunk, only those batches count
   * against it, so a stuck batch does not block others.
   */
  admits(inFlight: number, prompt = (): number => 0): boolean {
    return inFlight < this.#max && (this.#size === this.#max || prompt() < this.#size)
  }

  /**
   * Adjusts the window after a reply. `executed` is the number of the batch's commands that ran. `prompt`
   * returns the number of other replies expected soon.
   *
   * Returns true if the client needs a new session, because twice in a row no command ran and no other reply
   * was expected. In that case a batch that is stuck or may still be retried prevents the replicas from
   * freeing the session's stored results.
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
 * Returns the outcomes of the commands that the replicas did not postpone. Postponed commands are always at
 * the end of a batch. They were not executed, and the client must resend them with new sequence numbers.
 */
export function withoutPostponedOutcomes(outcomes: ReadonlyArray<Outcome>): ReadonlyArray<Outcome> {
  return isPostponed(outcomes.at(-1)) ? outcomes.slice(0, outcomes.findIndex(isPostponed)) : outcomes
}

/** Whether these outcomes report that the replicas have evicted the batch's session. */
export function isSessionExpired([first]: ReadonlyArray<Outcome>): boolean {
  return first?._tag === "Refused" && first.reason === "SessionExpired"
}

function isPostponed(outcome: Outcome | undefined): boolean {
  return outcome?._tag === "Refused" && outcome.reason === "Postponed"
}
