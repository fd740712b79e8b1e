interface PendingCall<Call, Answer> {
  readonly call: Call
  readonly resolve: (answer: Answer) => void
  readonly reject: (cause: unknown) => void
}

/**
 * Returns an increment function that sums the calls made during one `add` into the next. `add` resolves with
 * the counter's new value.
 */
export function combined(add: (amount: number) => Promise<number>): () => Promise<number> {
  const group = new Batcher(Infinity, async (calls: ReadonlyArray<number>) => {
    const value = await add(calls.length)
    return calls.map((_, i) => value - calls.length + 1 + i)
  })
  return () => group.call(1)
}

/**
 * Collects the calls that arrive while a batch is in flight into the next batch. `carryOut` returns one
 * result per call, in order.
 */
export class Batcher<Call, Answer> {
  readonly #callsMax: number
  readonly #runBatch: (calls: ReadonlyArray<Call>) => Promise<ReadonlyArray<Answer>>
  #waiting: Array<PendingCall<Call, Answer>> = []
  #busy = false

  constructor(callsMax: number, runBatch: (calls: ReadonlyArray<Call>) => Promise<ReadonlyArray<Answer>>) {
    this.#callsMax = callsMax
    this.#runBatch = runBatch
  }

  call(call: Call): Promise<Answer> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ call, resolve, reject })
      if (this.#busy) return
      this.#busy = true
      // Other calls in this turn join the same batch.
      queueMicrotask(() => void this.#work())
    })
  }

  async #work(): Promise<void> {
    while (this.#waiting.length > 0) {
      const group = this.#waiting.splice(0, this.#callsMax)
      try {
        const answers = await this.#runBatch(group.map(({ call }) => call))
        for (const [i, { resolve, reject }] of group.entries()) {
          const answer = answers[i]
          if (answer === undefined) reject(new Error("The batch returned no result for a call."))
          else resolve(answer)
        }
      } catch (cause) {
        for (const { reject } of group) reject(cause)
      }
    }
    this.#busy = false
  }
}
