import type { Writable } from "node:stream"
import { printableLines } from "./text.ts"

/** Limit on buffered log output. Lines written while the buffer exceeds it are dropped. */
const BUFFERED_BYTES_MAX = 1024 * 1024
/**
 * Maximum time that the program waits at exit for its buffered log lines to be written to the output stream.
 */
const FLUSH_TIMEOUT_MS = 1000

/**
 * Writes JSON lines to a stream without blocking. If the reader is slow or stalled, lines are dropped and
 * counted instead of buffered without limit.
 */
export class JsonLog {
  readonly #stream: Writable
  #dropped = 0

  constructor(stream: Writable) {
    this.#stream = stream
  }

  write(event: object): void {
    if (this.#stream.writableLength > BUFFERED_BYTES_MAX) {
      if (this.#dropped++ === 0) this.#stream.once("drain", () => this.#reportDropped())
      return
    }
    const line = JSON.stringify({ time: new Date().toISOString(), ...event }, withoutBigints)
    this.#stream.write(`${printableLines(line)}\n`)
  }

  /** Resolves when all buffered output has been written, or after `timeoutMs`. */
  flush(timeoutMs = FLUSH_TIMEOUT_MS): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs)
      this.#stream.write("", () => {
        clearTimeout(timer)
        resolve()
      })
    })
  }

  #reportDropped(): void {
    const lines = this.#dropped
    this.#dropped = 0
    this.write({ event: "lines-lost", lines })
  }
}

/** An overwritten value may hold a bigint, which `JSON.stringify` refuses. */
function withoutBigints(_: string, value: unknown): unknown {
  return typeof value === "bigint" ? String(value) : value
}
