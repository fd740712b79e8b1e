/** How often a line is looked at, milliseconds. */
export const LOOK_MS = 250
/** So long a server that was asked may say nothing at all, milliseconds. */
const SILENCE_MS_MAX = 2000
/** The slowest line on which nobody is given up at first: what was sent before a question may take that long to get there, bytes a second. */
const BYTES_PER_SECOND = 256 * 1024
/** A line that was given up while it carried much may have been slower than that: then the next is given more time, up to so many times as much. */
const LENIENCE_MAX = 8
const MUCH_BYTES = 64 * 1024

/**
 * Whether the server at the other end is still there. Any byte from it says so, be it in the middle of an answer that takes minutes. Time is counted in looks: one
 * that comes late, because this thread was busy, is one look all the same.
 */
export class Pulse {
  #readBytes = 0
  #silentLooks = 0
  #lenience = 1

  /** A new connection, from which so much was read. */
  begin(readBytes: number): void {
    this.#readBytes = readBytes
    this.#silentLooks = 0
  }

  /** `aheadBytes`: what was sent before the oldest question that is not answered, and since the last that is. Undefined where none is open. */
  look(readBytes: number, aheadBytes: number | undefined): "alive" | "dead" {
    if (readBytes !== this.#readBytes || aheadBytes === undefined) {
      this.begin(readBytes)
      return "alive"
    }
    this.#silentLooks++
    const carryingMs = (aheadBytes / BYTES_PER_SECOND) * 1000 * this.#lenience
    if (this.#silentLooks * LOOK_MS < SILENCE_MS_MAX + carryingMs) return "alive"
    if (aheadBytes >= MUCH_BYTES) this.#lenience = Math.min(2 * this.#lenience, LENIENCE_MAX)
    return "dead"
  }
}
