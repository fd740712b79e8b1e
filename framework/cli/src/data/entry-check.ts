import type { OperatorCall } from "@lockstep/actor"
import {
  encode,
  InvalidArgument,
  NO_VALUES,
  Table,
  type TableKey,
  undoingReasonOf,
  ValueTag,
} from "@lockstep/core"
import { CALL_ENTRIES_MAX, type EncodedEntry } from "./entry-spool.ts"
import type { InputEntry } from "./input-row.ts"
import type { LiveClass } from "./live-project.ts"
import { BadValue, hasInstance } from "./value.ts"

/** Checks the entries for one class. Only the replicas can decode an instance of a value class. */
export class EntryCheck {
  readonly #target: LiveClass
  readonly #scratch = new Table()
  readonly #portions: Array<Portion> = []

  constructor(target: LiveClass) {
    this.#target = target
  }

  /** Throws {@link BadValue} for what a table would refuse. */
  encoded(given: InputEntry, line: number, actor: string): EncodedEntry {
    const [key, value] = [given.key as TableKey, given.valueFor(this.#target.fields)] // `set` checks the key
    try {
      this.#scratch.set(key, value).clear()
    } catch (cause) {
      const problem = undoingReasonOf(cause)
      throw problem === undefined ? cause : new BadValue(problem)
    }
    const bytes = encode(value, "value", NO_VALUES.wire)
    const entry = [given.table, key, bytes] as const
    if (bytes.includes(ValueTag.Value) && hasInstance(value)) this.#queue(actor, line, entry)
    return entry
  }

  /** Asks the replicas about the entries since the last call. Only a refused portion is asked line by line. */
  async ask(reject: (line: number, cause: unknown) => void): Promise<void> {
    const send = (actor: string, entries: ReadonlyArray<EncodedEntry>): Promise<unknown> =>
      this.#target.send(
        actor,
        encode(["entries", entries, this.#target.fields.version, "check"] satisfies OperatorCall),
      )
    for (const { actor, lines, entries } of this.#portions.splice(0))
      try {
        await send(actor, entries)
      } catch (cause) {
        if (!(cause instanceof InvalidArgument)) throw cause
        const each = entries.map((entry, i) =>
          send(actor, [entry]).catch((own: unknown) => reject(lines[i] ?? 0, own)),
        )
        await Promise.all(each)
      }
  }

  #queue(actor: string, line: number, entry: EncodedEntry): void {
    const bytes = encode(entry).length
    let last = this.#portions.at(-1)
    if (
      last === undefined ||
      last.lines.length === CALL_ENTRIES_MAX ||
      last.bytes + bytes > this.#target.partBytesMax
    )
      this.#portions.push((last = { actor, lines: [], entries: [], bytes: 0 }))
    last.lines.push(line)
    last.entries.push(entry)
    last.bytes += bytes
  }
}

/** The entries of one call. A check loads no actor, so any key serves. */
interface Portion {
  readonly actor: string
  readonly lines: Array<number>
  readonly entries: Array<EncodedEntry>
  bytes: number
}
