/**
 * Output commit: delays a value until the log entry or record that produced it is committed. Nothing may leave
 * a replica before that, because another build or another primary could still replace the entry's result.
 */
export class CommitGate<Value> {
  #committed: Value | undefined
  /** Sorted by position. */
  readonly #waiting: Array<{ readonly position: number; readonly value: Value }> = []

  get isWaiting(): boolean {
    return this.#waiting.length > 0
  }

  /** Takes the current value, and returns the latest one that is committed. Undefined if none is yet. */
  pass(value: Value, { position, committed }: CommitProgress): Value | undefined {
    const waiting = this.#waiting
    if (value !== (waiting.at(-1)?.value ?? this.#committed)) {
      if (waiting.length >= WAITING_MAX) waiting.pop()
      waiting.push({ position, value })
    }
    while (waiting[0] !== undefined && waiting[0].position <= committed)
      this.#committed = waiting.shift()?.value
    return this.#committed
  }
}

/** How far a replica's state has come, in log positions or record positions. */
export interface CommitProgress {
  /** The position that the outbox reflects. */
  readonly position: number
  /** The position up to which results may leave the replica. */
  readonly committed: number
}

/** Beyond this, the newest value replaces the one before it, which then leaves a little later. */
const WAITING_MAX = 256
