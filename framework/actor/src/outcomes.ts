import {
  ByteWriter,
  downgradeOutcome,
  isReturnedAt,
  markUndone,
  type Refusal,
  writeRefused,
} from "@lockstep/core"
import type { Answers, KeyedCall } from "./idempotency.ts"
import { RESULT_BYTES_MAX, writeOutcome, writeThrown, writeTooLarge } from "./outcome.ts"

/** What the commands of one execution come to, one after the other, as bytes in one place. */
export class Outcomes {
  /** The client that will read them. */
  client = ""
  readonly #writer = new ByteWriter(1024)
  /** Where each of them ends. */
  #ends: Array<number> = []
  /** What stands in the place of those that were undone. */
  readonly #undone = new Map<number, Buffer>()
  /** Commands that are not undone with the others. */
  readonly #kept = new Set<number>()

  /** The bytes of the last one, until the next. */
  get last(): Buffer {
    return this.#writer.view().subarray(this.#ends.at(-2) ?? 0)
  }

  /** Bytes of all of them. */
  get length(): number {
    return this.#writer.length
  }

  /** The next command returned this. Throws what a getter of it throws, and nothing is written. */
  returned(value: unknown): void {
    const start = this.#writer.length
    try {
      writeOutcome(this.#writer, value)
    } catch (cause) {
      this.#writer.truncate(start)
      throw cause
    }
    this.#end(start)
  }

  /** The next command threw this. `"uncaught"`: most likely a bug. */
  threw(error: unknown): "refusal" | "uncaught" {
    const start = this.#writer.length
    const kind = writeThrown(this.#writer, error)
    this.#end(start)
    return kind
  }

  /** The next command was not executed. */
  refused(reason: Refusal, detail: string): void {
    writeRefused(this.#writer, reason, detail)
    this.#ends.push(this.#writer.length)
    this.downgradeLast()
  }

  /** The next command may have been executed before: whether it was, and then what it came to stands here. */
  repeated(answers: Answers | undefined, call: KeyedCall, nowMs: number): boolean {
    if (answers?.write(this.#writer, call, nowMs) !== true) return false
    this.#ends.push(this.#writer.length)
    this.downgradeLast()
    return true
  }

  /** The last command failed, and was rolled back. */
  markUndone(): void {
    this.#ends.pop()
    markUndone(this.#writer, this.#ends.at(-1) ?? 0)
    this.#ends.push(this.#writer.length)
  }

  /** Puts the last outcome into a format that the client reads. */
  downgradeLast(): void {
    const start = this.#ends.at(-2) ?? 0
    if (isReturnedAt(this.#writer, start)) return
    downgradeOutcome(this.#writer, start, this.client)
    this.#ends[this.#ends.length - 1] = this.#writer.length
  }

  /** What this command did stays, whatever is undone. */
  keep(index: number): void {
    this.#kept.add(index)
  }

  /** What this command did was undone. (Nothing, where it was not executed.) */
  undo(index: number, reason: Refusal, detail: string): void {
    if (index >= this.#ends.length || this.#kept.has(index)) return
    const writer = new ByteWriter(256)
    writeRefused(writer, reason, detail)
    this.#undone.set(index, writer.take())
  }

  /** All of them, as bytes that stay. Empty afterwards. */
  take(): Buffer {
    const all = this.#undone.size === 0 ? this.#writer.take() : this.#withoutUndone()
    this.#writer.reset()
    this.#ends = []
    this.#undone.clear()
    this.#kept.clear()
    return all
  }

  #withoutUndone(): Buffer {
    const written = this.#writer.view()
    return Buffer.concat(
      this.#ends.map((end, i) => this.#undone.get(i) ?? written.subarray(this.#ends[i - 1] ?? 0, end)),
    )
  }

  #end(start: number): void {
    const size = this.#writer.length - start
    if (size <= RESULT_BYTES_MAX) {
      this.#ends.push(this.#writer.length)
      return
    }
    this.#writer.truncate(start)
    writeTooLarge(this.#writer, size)
    this.#ends.push(this.#writer.length)
  }
}
