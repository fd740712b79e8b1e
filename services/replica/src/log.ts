import type { Writable } from "node:stream"

/** Limit on buffered log output. Lines written while the buffer exceeds it are dropped. */
const WAITING_BYTES_MAX = 1024 * 1024
/** Time that the program waits at exit for its log output to be read. */
const FLUSH_MS = 1000

/**
 * Writes JSON lines to a stream without blocking. If the reader is slow or stalled, lines are dropped and
 * counted instead of buffered without limit.
 */
export class Log {
  readonly #stream: Writable
  #lost = 0

  constructor(stream: Writable) {
    this.#stream = stream
  }

  write(event: object): void {
    if (this.#stream.writableLength > WAITING_BYTES_MAX) {
      if (this.#lost++ === 0) this.#stream.once("drain", () => this.#sayLost())
      return
    }
    this.#stream.write(`${JSON.stringify({ time: new Date().toISOString(), ...event })}\n`)
  }

  /** Resolves when all buffered output has been written, or after `timeoutMs`. */
  flush(patienceMs = FLUSH_MS): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, patienceMs)
      this.#stream.write("", () => {
        clearTimeout(timer)
        resolve()
      })
    })
  }

  #sayLost(): void {
    const lines = this.#lost
    this.#lost = 0
    this.write({ event: "lines-lost", lines })
  }
}
