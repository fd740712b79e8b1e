import type { SQLOutputValue, StatementSync } from "node:sqlite"
import type { SqlResult } from "@lockstep/console"
import { OpaqueValue } from "@lockstep/core"
import { isOmitted, shownValueOf, toJson } from "@lockstep/runtime/dynamic"
import { findClassName } from "./class-fields.ts"
import type { Row } from "./result-formats.ts"
import type { SnapshotActor } from "./snapshot.ts"
import { columnsOf } from "./tables.ts"
import { splitTables } from "./value.ts"

/** Remembers the types that SQL loses, so that the console can show a field's cell as the actor's value. */
export class FieldSamples {
  /** One value of each field, by class. Null if the field's values have several types. */
  readonly #samples = new Map<string, Map<string, unknown>>()

  /** Passes the actors on. */
  async *observe(
    chunks: AsyncIterable<ReadonlyArray<SnapshotActor>>,
  ): AsyncGenerator<ReadonlyArray<SnapshotActor>> {
    for await (const chunk of chunks) {
      for (const actor of chunk) this.#note(actor)
      yield chunk
    }
  }

  resultOf(statement: StatementSync, rows: Iterable<Row>): SqlResult {
    // SQLite names only one origin for a column of a union.
    const classes = /\bunion\b/i.test(statement.sourceSQL.replaceAll(/'[^']*'/g, ""))
      ? []
      : [...this.#samples.keys()]
    const columns = statement.columns().map(({ name, table, column }) => {
      const type = findClassName(classes, table ?? "")
      const fields = this.#samples.get(type ?? "") ?? new Map<string, unknown>()
      const sample = [...fields.values()][columnsOf([...fields.keys()]).indexOf(column ?? "")]
      const owner = type ?? findClassName(classes, table?.replace(/\.[^.]*$/, "") ?? "") // as in "Account.lines"
      return { name, keyOf: column === "key" ? owner : undefined, sample }
    })
    return {
      columns: columns.map(({ name, keyOf }) => ({ name, keyOf })),
      rows: Array.from(rows, (row) =>
        row.map((cell, i) => toJson(valueOf(cell, columns[i]?.sample), { exact: true })),
      ),
    }
  }

  #note({ type, fields }: SnapshotActor): void {
    const samples = this.#samples.get(type) ?? new Map<string, unknown>()
    this.#samples.set(type, samples)
    for (const name in splitTables(fields).plain) {
      const [value, sample] = [fields[name] ?? undefined, samples.get(name)]
      if (sample === undefined) samples.set(name, value)
      else if (value !== undefined && kindOf(value) !== kindOf(sample)) samples.set(name, null)
    }
  }
}

/** Values of one kind become cells in the same way. */
function kindOf(value: unknown): string {
  if (value instanceof OpaqueValue && !isOmitted(value)) return `${value.name} ${kindOf(value.data)}`
  if (value instanceof Date) return "Date"
  return value === null || value instanceof Uint8Array ? "plain" : typeof value
}

function valueOf(cell: SQLOutputValue, sample: unknown): unknown {
  if (cell === null) return null
  if (sample instanceof OpaqueValue && !isOmitted(sample))
    return new OpaqueValue(sample.name, valueOf(cell, sample.data))
  try {
    const kind = kindOf(sample)
    if (kind === "boolean" && (cell === 0n || cell === 1n)) return cell === 1n
    if (kind === "bigint") return BigInt(String(cell))
    if (kind === "Date" && new Date(String(cell)).toJSON() === cell) return new Date(cell)
    if (kind === "object") return shownValueOf(JSON.parse(String(cell)))
  } catch {
    // The cell does not hold such a value, and is shown as it is.
  }
  return typeof cell === "bigint" && Number.isSafeInteger(Number(cell)) ? Number(cell) : cell
}
