import type { Readable } from "node:stream"

/** How long the start of a line waits for its end. */
const PARTIAL_LINE_MS = 250

/**
 * Passes a child's output to `write` in whole lines, so that the lines of several children do not mix. A line
 * that stays unfinished is completed.
 */
export function forwardLines(input: Readable, write: (text: string) => void): void {
  let partial = ""
  const finish = (): void => {
    if (partial !== "") write(`${partial}\n`)
    partial = ""
  }
  // After a stall of this process, timers fire before the rest of the line is read.
  const timer = setTimeout(() => {
    const seen = partial
    setImmediate(() => partial === seen && finish())
  }, PARTIAL_LINE_MS).unref()
  input.setEncoding("utf8").on("end", finish)
  input.on("data", (text: string) => {
    const end = text.lastIndexOf("\n") + 1
    if (end > 0) write(partial + text.slice(0, end))
    partial = end > 0 ? text.slice(end) : partial + text
    if (partial !== "") timer.refresh()
  })
}
