import { existsSync } from "node:fs"
import { Failure, formatCountOf } from "@lockstep/operator/text"
import { openSqlite } from "@lockstep/runtime"
import { stringifyJson } from "@lockstep/runtime/dynamic"
import { writeWholeFile } from "../backup/archive.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { findClassName, missingClassText } from "./class-fields.ts"
import { annotationsOf } from "./exact-state.ts"
import { readRows } from "./input.ts"
import { writeAll, writeOutput } from "./output.ts"
import { Snapshot, type SnapshotActor, type SnapshotFlags } from "./snapshot.ts"
import { withLossWarnings } from "./table-losses.ts"
import { writeTables } from "./tables.ts"
import { jsonOfFields, quoted, splitTables } from "./value.ts"

interface ExportOptions extends SnapshotFlags {
  readonly type: string | undefined
  readonly keys: ReadonlyArray<string>
  readonly keysFile: string | undefined
  readonly out: string | undefined
}

/** The selected keys are held in memory. */
const KEYS_MAX = 1_000_000

/** Runs `lockstep export`. */
export async function exportActors(options: ExportOptions): Promise<void> {
  const { type, out = "-" } = options
  if (/\.(csv|tsv|xlsx?)$/i.test(out))
    throw new Failure(
      "usage",
      "export writes JSON Lines or SQLite.",
      'lockstep sql --csv "select * from Class"',
    )
  if (out !== "-" && existsSync(out))
    throw new Failure("refused", `${out} exists. Nothing was written.`, "name a new file, or delete that one")
  const isSqlite = /\.(sqlite3?|db)$/i.test(out)
  const keys = await keysOf(options)
  await using snapshot = await Snapshot.open(options)
  const known = type === undefined ? undefined : findClassName(snapshot.classNames, type)
  const classes = type === undefined ? undefined : [known ?? type] // a removed class may have left actors
  const missing = new Set(keys)
  let [count, entryCount] = [0, 0]
  async function* chunks(): AsyncGenerator<ReadonlyArray<SnapshotActor>> {
    for await (const chunk of snapshot.read({ classes, keys, isForImport: !isSqlite })) {
      count += chunk.length
      for (const { fields } of chunk)
        for (const [, { size }] of splitTables(fields).tables) entryCount += size
      if (keys !== undefined) for (const { key } of chunk) missing.delete(key)
      yield chunk
    }
    if (type !== undefined && known === undefined && count === 0)
      throw new Failure(
        "usage",
        `${missingClassText(snapshot.classNames, type)}.`,
        "name a class, and a file with --out",
      )
  }
  const writeLines = async (write: (text: string) => Promise<void>): Promise<void> => {
    for await (const chunk of chunks())
      await writeAll(
        chunk.values().flatMap((actor) => linesOf(actor, snapshot)),
        write,
      )
  }
  if (out === "-") await writeLines(writeOutput)
  else
    await writeWholeFile(out, async (handle, path) => {
      if (!isSqlite) return await writeLines((text) => handle.writeFile(text))
      using database = openSqlite(path)
      database.exec("PRAGMA journal_mode = MEMORY")
      return await writeTables(database, snapshot, withLossWarnings(chunks(), snapshot), classes)
    })
  const [first] = missing
  if (first !== undefined)
    printStderr(
      printable(`Warning: no actor for ${formatCountOf(missing.size, "key")}, such as ${quoted(first)}.`),
    )
  const entries = entryCount === 0 ? "" : ` and ${formatCountOf(entryCount, "entry")}`
  printStderr(`Exported ${formatCountOf(count, "actor")}${entries}${out === "-" ? "" : ` to ${out}`}.`)
}

async function keysOf({ keys, keysFile }: ExportOptions): Promise<ReadonlySet<string> | undefined> {
  const all = new Set(keys)
  if (keysFile === undefined) return all.size === 0 ? undefined : all
  for await (const rows of readRows({ file: keysFile }))
    for (const row of rows) {
      if ("problem" in row)
        throw new Failure(
          "usage",
          printable(`${keysFile}, line ${row.line}: ${row.problem}.`),
          "correct that line",
        )
      if (all.add(row.key).size > KEYS_MAX)
        throw new Failure(
          "usage",
          `${keysFile} has more than ${formatCountOf(KEYS_MAX, "key")}.`,
          "export the whole class",
        )
    }
  return all
}

/** Yields an actor's line, and then one for each entry of its tables. */
export function* linesOf(actor: SnapshotActor, snapshot: Pick<Snapshot, "classes">): Generator<string> {
  yield lineOf(actor, snapshot)
  const { type, key, fields } = actor
  for (const [table, entries] of splitTables(fields).tables)
    for (const [entry, value] of entries) {
      const json = jsonOfFields({ value })
      yield `${stringifyJson({ class: type, key, table, entry, ...json, ...annotationsOf({ value }, json) })}\n`
    }
}

/** Commands may give an actor other fields and types than a new one has. `unchecked` lets it pass an import. */
export function lineOf(
  { type, key, version, fields }: SnapshotActor,
  { classes }: Pick<Snapshot, "classes">,
): string {
  const declared = classes.get(type)
  const isCurrent = version === undefined || version === declared?.version
  const problem = isCurrent
    ? declared?.problemOf(fields, version === undefined ? "some" : "whole")
    : undefined
  const unchecked = problem === undefined ? undefined : true
  const { plain, tables: own } = splitTables(fields)
  const tables =
    own.length === 0 ? undefined : Object.fromEntries(own.map(([name, { size }]) => [name, size]))
  const state = jsonOfFields(plain)
  return `${stringifyJson({ class: type, key, version, state, tables, unchecked, ...annotationsOf(plain, state) })}\n`
}
