/** The share of a replica's time that others can make it spend on evidence. */
const TIME_SHARE = 1 / 20
/** The working time that a replica saves up while there is no such work. */
const BURST_MS = 250

/** Limits the time that a replica spends on work that nobody waits for. */
export class WorkBudget {
  /** The time until which the work so far has used the share. */
  #usedUntilMs = Number.NEGATIVE_INFINITY

  /** Runs `work` unless the budget is used up. Ignores its errors, because a diagnosis must not stop a replica. */
  spend(work: () => void): void {
    const startMs = performance.now()
    if (this.#usedUntilMs > startMs) return
    try {
      work()
    } catch {
      // the evidence is lost
    }
    const sinceMs = Math.max(this.#usedUntilMs, startMs - BURST_MS / TIME_SHARE)
    this.#usedUntilMs = sinceMs + (performance.now() - startMs) / TIME_SHARE
  }
}
