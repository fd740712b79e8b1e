import { checkActorKey, OPERATOR_STATE_BYTES_MAX, type OperatorCall, rescuedRowOf } from "@lockstep/actor"
import {
  ActorError,
  encode,
  encodeState,
  InvalidArgument,
  isPlainTree,
  Table,
  Unsupported,
} from "@lockstep/core"
import { Failure, formatBytes, formatCount, formatCountOf } from "@lockstep/operator/text"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { type ClassFields, missingClassText } from "./class-fields.ts"
import { EntryCheck } from "./entry-check.ts"
import type { ListedTable } from "./entry-spool.ts"
import { readRows } from "./input.ts"
import { type InputEntry, inputNameOf, type InputOptions, type InputRow, unreadable } from "./input-row.ts"
import { type LiveClass, type LiveProject, problemOfRefusal } from "./live-project.ts"
import { RowProgress } from "./progress.ts"
import type { Spool, SpooledRow } from "./spool.ts"
import { migratedFields } from "./table-migration.ts"
import { BadValue, type Fields, fieldsOfJson, jsonOfFields, quoted } from "./value.ts"

export interface CheckOptions extends InputOptions {
  readonly type: string | undefined
  readonly only: ReadonlyArray<string>
  readonly overwrite: boolean
  readonly ignoreVersion: boolean
  readonly unchecked: boolean
}

const PROBLEMS_SHOWN_MAX = 20
/** The check stops after this number of problems. */
const PROBLEMS_MAX = 10_000
const CHUNK_ROWS = 1000

/** The first pass of an import. A row that needs the class's code is checked by the replicas, and any other here. */
export class RowCheck {
  /** The classes of the rows. */
  readonly targets: Array<LiveClass> = []
  /** The numbers of actors and of entries to write. */
  readonly counts = { actors: 0, entries: 0 }
  readonly #spool: Spool
  readonly #entryChecks = new Map<LiveClass, EntryCheck>()
  readonly #project: LiveProject
  readonly #options: CheckOptions
  readonly #targetsByName = new Map<string, LiveClass>()
  /** The first line with each problem, and the number of further ones. */
  readonly #problems = new Map<string, { readonly line: number; more: number }>()
  readonly #ignoredVersions = new Map<LiveClass, number>()
  readonly #doubts = new Set<string>()
  #badLines = 0
  #exportedClass: string | undefined

  constructor(project: LiveProject, options: CheckOptions, spool: Spool) {
    this.#spool = spool
    this.#project = project
    this.#options = options
  }

  /** Fills the spool, and returns the number of rows. Names the bad lines, and then throws a `Failure`. */
  async run(): Promise<number> {
    const progress = new RowProgress((count) => `Checked ${count} rows so far`)
    for await (const rows of readRows(this.#options, (line, doubt) => this.#warn(line, doubt))) {
      const [checked, asked] = [Array<SpooledRow>(), Array<Promise<unknown>>()]
      for (const row of rows)
        try {
          if ("problem" in row) throw new BadValue(row.problem)
          const name = this.#options.type ?? row.type
          const target = this.#targetsByName.get(name ?? "") ?? (await this.#open(name))
          checkActorKey(target.fields.name, row.key)
          this.#checkOneSource(row, target)
          if (row.entry !== undefined && !isFlatRow(row.entry, target.fields))
            this.#checkEntry(row, row.entry, target)
          else this.#check(row, target, { checked, asked })
        } catch (cause) {
          this.#reject(row.line, cause)
        }
      for (const check of this.#entryChecks.values())
        asked.push(check.ask((line, cause) => this.#reject(line, cause)))
      await Promise.all(asked)
      this.#add(checked)
      progress.add(rows.length)
      if (this.#badLines >= PROBLEMS_MAX)
        throw this.#refusal(`its first ${formatCountOf(progress.count, "row")}`)
    }
    for (const { first, last, key } of this.#spool.duplicates())
      this.#note(
        last,
        first === last ? `two rows have the key ${quoted(key)}` : `line ${first} has the same key`,
      )
    this.#checkTables()
    if (this.#badLines > 0) throw this.#refusal(formatCountOf(progress.count, "row"))
    return progress.count
  }

  async #open(name: string | undefined): Promise<LiveClass> {
    const { classNames } = this.#project
    if (name === undefined)
      throw new BadValue(`the row names no class. Pass --class with one of ${classNames.join(", ")}`)
    const api = this.#project.find(name)
    if (api === undefined) throw new BadValue(missingClassText(classNames, name))
    const target = await this.#project.open(api)
    if (!this.targets.includes(target)) this.targets.push(target)
    this.#targetsByName.set(name, target)
    return target
  }

  #add(rows: ReadonlyArray<SpooledRow>): void {
    if (rows.length > 0) this.#spool.add(rows)
    this.counts.actors += rows.length
  }

  /** Adds the row to `checked`, at the latest when all that it has `asked` is answered. */
  #check(
    row: InputRow,
    target: LiveClass,
    { checked, asked }: { readonly checked: Array<SpooledRow>; readonly asked: Array<Promise<unknown>> },
  ): void {
    const [{ line, key }, declared, options] = [row, target.fields, this.#options]
    const index = this.targets.indexOf(target)
    let version = declared.merges || options.ignoreVersion ? 0 : (row.version ?? 0)
    if (version === 0) this.#checkOneVersion(row, target)
    if (version > declared.version)
      throw new BadValue(
        `the row has version ${version}, but ${declared.name} has only ${declared.version}. If the fields fit, pass --ignore-version`,
      )
    const sizes = [...(row.tables ?? [])].filter(([name]) => this.#isSelected(name))
    let fields = withEmptyTables(
      row.fieldsFor(declared),
      sizes.map(([name]) => name),
      declared,
    )
    if (options.only.length > 0) {
      if (version > 0 && version < declared.version)
        throw new BadValue(
          `the row has version ${version}, and --only runs no migration. If the fields fit, pass --ignore-version`,
        )
      ;[fields, version] = [selectFields(fields, options.only), 0]
    }
    const isUnchecked =
      options.unchecked || row.unchecked === true || (version > 0 && version < declared.version)
    if (!isUnchecked) declared.conform(fields, version === 0 ? "some" : "whole")
    const ask = (answer: Promise<unknown>): void => {
      const verdict = answer.catch((cause: unknown) => this.#reject(line, cause))
      verdict.catch(() => undefined) // it is awaited after the chunk
      asked.push(verdict)
    }
    const list = (present: Fields): void => {
      if (sizes.length + declared.tables.length === 0) return
      const tables = sizes.map(([name, size]): ListedTable => {
        return { name, size, destination: Object.keys(present).find((own) => present[own] === fields[name]) }
      })
      this.#spool.entries.addActor([index, key], line, tables)
    }
    if (row.rescued !== undefined) {
      if (sizes.length > 0) throw new BadValue("a rescued row cannot have tables")
      if (version === 0 || options.skip?.length)
        throw new BadValue(
          "a rescued row needs its version and all its fields. Omit --only, --skip and --ignore-version",
        )
      ask(checkRescue(row, target))
      list(fields)
      checked.push([line, index, key, rescuedRowOf(version, fields, row.rescued.idempotencyKeys), "rescued"])
      return
    }
    const state = encodeState(fields)
    if (state.length > OPERATOR_STATE_BYTES_MAX)
      throw new BadValue(
        `the fields take ${formatBytes(state.length)}, but the limit is ${formatBytes(OPERATOR_STATE_BYTES_MAX)}`,
      )
    const isPlain = isPlainTree(state)
    if (declared.merges && !isPlain) checkTrees(fields)
    const call: OperatorCall = [options.overwrite ? "overwrite" : "create", state, version]
    checked.push([line, index, key, encode(call)])
    if (sizes.length > 0 && version > 0 && version < declared.version)
      return ask(migratedFields(target, { key, version, fields }).then((present) => list(present ?? fields)))
    list(fields)
    if (isUnchecked || declared.merges || !isPlain)
      ask(target.send(key, encode(["check", state, version] satisfies OperatorCall)))
  }

  #checkEntry({ line, key }: InputRow, entry: InputEntry, target: LiveClass): void {
    if (!this.#isSelected(entry.table)) return
    const check = this.#entryChecks.get(target) ?? new EntryCheck(target)
    this.#entryChecks.set(target, check)
    const encoded = check.encoded(entry, line, key)
    const first = this.#spool.entries.addEntry([this.targets.indexOf(target), key], line, encoded)
    if (first !== undefined) throw new BadValue(`line ${first} has the same entry`)
    this.counts.entries++
  }

  /** Compares the entries with what their actors' lines list. An actor without a line gets an empty row. */
  #checkTables(): void {
    // A bad line of either kind would show as a mismatch too.
    const isComplete = this.#badLines === 0
    const empty = encode(["create", encodeState({}), 0] satisfies OperatorCall)
    const rows: Array<SpooledRow> = []
    for (const { actor, name, line, listed, found } of this.#spool.entries.mismatches()) {
      const { fields } = this.targets[actor[0]] as LiveClass // an entry has listed it
      if (listed !== undefined) {
        const problem = `"tables" lists ${formatCountOf(listed, "entry")} for ${quoted(name)}, but the file has ${formatCount(found)}`
        if (isComplete) this.#note(line, `${problem}. If that is right, correct the number`)
      } else if (!fields.tables.includes(name))
        this.#note(line, `${fields.name} has no table ${quoted(name)}`)
      else if (
        this.#spool.entries.addActor(actor, line, []) &&
        rows.push([line, ...actor, empty]) === CHUNK_ROWS
      )
        this.#add(rows.splice(0))
    }
    this.#add(rows)
  }

  #isSelected(field: string): boolean {
    const { only, skip = [] } = this.#options
    return !skip.includes(field) && (only.length === 0 || only.includes(field))
  }

  /** `--class` is easily taken for a filter. */
  #checkOneSource({ type }: InputRow, { fields }: LiveClass): void {
    if (this.#options.type === undefined || type === undefined || type === (this.#exportedClass ??= type))
      return
    if (fields.names.includes("class")) return
    const problem = `has rows of ${this.#exportedClass} and of ${type}, and --class would put both into ${fields.name}`
    throw unreadable(this.#options, problem, "export only one class, or leave out --class")
  }

  /** Rows that no migration will see must at least agree with each other. */
  #checkOneVersion({ version }: InputRow, target: LiveClass): void {
    if (version === undefined) return
    const first = this.#ignoredVersions.get(target) ?? version
    this.#ignoredVersions.set(target, first)
    if (first !== version)
      throw new BadValue(
        `the row has version ${version}, but others have ${first}. Export them with --migrate`,
      )
  }

  /** Notes an error that is the line's fault, and throws any other. */
  #reject(line: number, cause: unknown): void {
    if (cause instanceof InvalidArgument) this.#note(line, problemOfRefusal(cause))
    else if (cause instanceof ActorError) this.#note(line, String(cause.data))
    else if (cause instanceof BadValue || cause instanceof Unsupported) this.#note(line, cause.message)
    else throw cause
  }

  #note(line: number, problem: string): void {
    this.#badLines++
    const known = this.#problems.get(problem)
    if (known !== undefined) known.more++
    else if (this.#problems.size < PROBLEMS_SHOWN_MAX) this.#problems.set(problem, { line, more: 0 })
  }

  #warn(line: number, doubt: string): void {
    if (this.#doubts.has(doubt)) return
    this.#doubts.add(doubt)
    printStderr(printable(`Warning: first in line ${line}, ${doubt}.`))
  }

  #refusal(rows: string): Failure {
    for (const [problem, { line, more }] of [...this.#problems].toSorted(([, a], [, b]) => a.line - b.line))
      printStderr(printable(`Line ${line}${more === 0 ? "" : ` and ${formatCount(more)} more`}: ${problem}.`))
    return new Failure(
      "refused",
      `${inputNameOf(this.#options)} has ${formatCountOf(this.#badLines, "problem")} in ${rows}. Nothing was changed.`,
      "correct these lines, or leave out a column with --skip; then run the command again",
    )
  }
}

/** A class may have ordinary fields with the names of an entry's members. */
function isFlatRow({ table }: InputEntry, { tables, names }: ClassFields): boolean {
  return !tables.includes(table) && ["table", "entry", "value"].every((name) => names.includes(name))
}

/** Puts each table where a new actor has it, because the order of fields is part of the state. */
function withEmptyTables(fields: Fields, tables: ReadonlyArray<string>, { names }: ClassFields): Fields {
  if (tables.length === 0) return fields
  const entries = Object.entries(fields)
  for (const name of tables) {
    if (Object.hasOwn(fields, name)) throw new BadValue(`${quoted(name)} is in both "state" and "tables"`)
    entries.splice(names.includes(name) ? names.indexOf(name) : entries.length, 0, [name, new Table()])
  }
  return Object.fromEntries(entries)
}

async function checkRescue({ key, rescued }: InputRow, target: LiveClass): Promise<void> {
  const answer = await target.send(key, encode(["rescue", new Uint8Array(), 0] satisfies OperatorCall))
  if (answer === "kept") return
  if (rescued?.marks.includes("beforeRestore"))
    throw new BadValue(
      'this state was saved before the group was restored. It is right if the actor was erased only once. Then remove "beforeRestore"',
    )
  if (rescued?.marks.includes("foreseen"))
    throw new BadValue(
      'this state was saved before the erasure, so it lacks any later command. First run lockstep rescue again, and import its file. If no command has followed, remove "foreseen"',
    )
}

/** A mode that merges stores trees, and a replica would unfold shared objects without a limit. */
function checkTrees(fields: Fields): void {
  try {
    fieldsOfJson(jsonOfFields(fields))
  } catch (cause) {
    if (!(cause instanceof BadValue)) throw cause
    throw new BadValue("the row has holes, cycles, or too much sharing or depth for a mode that merges")
  }
}

function selectFields(fields: Fields, names: ReadonlyArray<string>): Fields {
  const missing = names.find((name) => !Object.hasOwn(fields, name))
  if (missing !== undefined) throw new BadValue(`the row has no field ${quoted(missing)}`)
  return Object.fromEntries(names.map((name) => [name, fields[name]]))
}
