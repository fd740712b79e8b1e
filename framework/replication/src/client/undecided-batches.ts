import { FifoMap } from "@lockstep/core"
import type { ClientBatch } from "./client-batch.ts"

/**
 * The most recent batches that failed with an unknown outcome, retained so that their callers can retry them.
 */
export class UnknownOutcomeBatches<Sent extends ClientBatch<unknown>> {
  readonly #max: number
  readonly #batches = new FifoMap<Sent>()

  constructor(max: number) {
    this.#max = max
  }

  get all(): ReadonlyArray<Sent> {
    return this.#batches.values()
  }

  /** Looks up a batch by the number of its first command. */
  get(number: number): Sent | undefined {
    return this.#batches.get(number)
  }

  add(batch: Sent): void {
    batch.calls = batch.calls.map(() => undefined)
    this.#batches.set(batch.number, batch)
    if (this.#batches.size > this.#max) this.#batches.shift()
  }

  /** Removes and returns the batch that contains the call with this number. */
  take(number: number): Sent | undefined {
    const batch = this.all.find((other) => other.holds(number))
    if (batch !== undefined) this.#batches.delete(batch.number)
    return batch
  }
}
