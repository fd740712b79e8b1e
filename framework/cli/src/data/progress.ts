import { formatCount } from "@lockstep/operator/text"
import { printStderr } from "../subcommand.ts"

const INTERVAL_MS = 2000

/** Counts the rows of a long task, and prints their number at most every two seconds. */
export class RowProgress {
  count = 0
  readonly #describe: (count: string) => string
  #printedAtMs = performance.now()

  constructor(describe: (count: string) => string) {
    this.#describe = describe
  }

  add(count: number): void {
    this.count += count
    if (performance.now() - this.#printedAtMs < INTERVAL_MS) return
    this.#printedAtMs = performance.now()
    printStderr(this.#describe(formatCount(this.count)))
  }
}
