import type { Outcome } from "@lockstep/core"

/**
 * Congestion window that limits how many batches a client has in flight.
 *
 * Replicas store each result until the client confirms receiving it. When the replicas store too many results
 * for one client, they postpone that client's next commands instead of executing them. As in TCP (RFC 5681),
 * the window halves when a batch is postponed, and grows by one when a batch is executed.
 */
export class SendWindow {
  readonly #max: number
  #size: number
  /** The number of other replies that were expected soon after the previous one, if that ran no command. */
  #othersBefore: number | undefined

  constructor(max: number) {
    this.#max = this.#size = max
  }

  /**
   * Returns whether the client may send another batch. `inFlight` is the number of batches that await a
   * reply, and must be below the maximum window size. `prompt` returns the number of batches whose reply is
   * expected soon. If the window has shrunk, `prompt()` must also be below the reduced size. A stuck batch is
   * not counted by `prompt`, so it does not block other batches.
   */
  admits(inFlight: number, prompt = (): number => 0): boolean {
    return inFlight < this.#max && (this.#size === this.#max || prompt() < this.#size)
  }

  /**
   * Adjusts the window after the reply to a batch. `executed` is the number of the batch's commands that the
   * replicas ran. `prompt` returns the number of other replies that the client expects soon.
   *
   * Returns true if the client needs a new session. That is the case after two consecutive replies in which
   * no command ran although the window had drained. The replicas then cannot free the results stored for
   * the session, because an older batch is stuck or may still be retried.
   */
  handleReply(executed: number, prompt: () => number): boolean {
    const others = executed > 0 ? undefined : prompt()
    // On a slow link, a batch stops being prompt before its reply arrives, so one other is always in flight.
    const isFull = others !== undefined && others <= 1 && others >= (this.#othersBefore ?? Infinity)
    this.#size = others === undefined ? Math.min(this.#max, this.#size + 1) : Math.max(1, others >> 1)
    this.#othersBefore = isFull ? undefined : others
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

export function isPostponed(outcome: Outcome | undefined): boolean {
  return outcome?._tag === "Refused" && outcome.reason === "Postponed"
}
