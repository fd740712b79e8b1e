import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { ClassFields } from "../src/data/class-fields.ts"
import { readRows } from "../src/data/input.ts"
import type { InputOptions, Warn } from "../src/data/input-row.ts"
import { BadValue, type Fields } from "../src/data/value.ts"

export type ReadOptions = Partial<InputOptions> & { readonly warn?: Warn }

/** Reads a file as an import does. Returns each row's key and fields, or its line and problem. */
export async function importedRows(
  content: string | Buffer,
  into: ClassFields,
  options: ReadOptions = {},
): Promise<Array<Fields | string>> {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-data-"))
  using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true }) }
  const file = join(folder, "input")
  writeFileSync(file, content)
  const chunks = []
  for await (const chunk of readRows({ file, ...options }, options.warn)) chunks.push(chunk)
  return chunks.flat().map((row) => {
    try {
      if ("problem" in row) throw new BadValue(row.problem)
      const values = row.fieldsFor(into)
      if (!row.unchecked && !options.unchecked)
        into.conform(values, row.version === undefined ? "some" : "whole")
      return Object.assign(values, { key: row.key })
    } catch (cause) {
      if (cause instanceof BadValue) return `${row.line}: ${cause.message}`
      throw cause
    }
  })
}
