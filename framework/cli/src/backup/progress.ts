import { formatBytes } from "@lockstep/operator/text"
import { printStderr } from "../subcommand.ts"
import type { ArchiveRecord } from "./archive.ts"

const INTERVAL_MS = 2000

/** Prints how much of a long copy is done, at most every two seconds. */
export class Progress {
  readonly #task: string
  #bytes = 0
  #printedAtMs = performance.now()

  constructor(task: string) {
    this.#task = task
  }

  add(bytes: number): void {
    this.#bytes += bytes
    if (performance.now() - this.#printedAtMs >= INTERVAL_MS) this.#print(" so far")
  }

  end(): void {
    this.#print("")
  }

  #print(suffix: string): void {
    this.#printedAtMs = performance.now()
    printStderr(`${this.#task}: ${formatBytes(this.#bytes)}${suffix}`)
  }
}

/** Passes the records on, and prints the progress of each partition. `verb` is a word such as "Copied". */
export async function* withProgress(
  verb: string,
  records: AsyncIterable<ArchiveRecord>,
): AsyncGenerator<ArchiveRecord> {
  let [group, progress]: [string, Progress | undefined] = ["", undefined]
  for await (const record of records) {
    if (record._tag === "Bucket") progress?.add(record.bytes.length)
    else {
      progress?.end()
      if (record._tag === "Group") group = record.group
      progress = record._tag === "Group" ? undefined : new Progress(`${verb} ${group}/${record.partition}`)
    }
    yield record
  }
  progress?.end()
}
