import { checkActorKey, OPERATOR_STATE_BYTES_MAX, type OperatorCall, rescuedRowOf } from "@lockstep/actor"
import { ActorError, encode, encodeState, InvalidArgument, isLegacyState, Unsupported } from "@lockstep/core"
import { Failure, formatBytes, formatCount, formatCountOf } from "@lockstep/operator/text"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { missingClassText } from "./class-fields.ts"
import { readRows } from "./input.ts"
import { inputNameOf, type InputOptions, type InputRow, unreadable } from "./input-row.ts"
import { type LiveClass, type LiveProject, problemOfRefusal } from "./live-project.ts"
import { RowProgress } from "./progress.ts"
import type { Spool, SpooledRow } from "./spool.ts"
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

/** The first pass of an import. A row that needs the class's code is checked by the replicas, and any other here. */
export class RowCheck {
  /** The classes of the rows. */
  readonly targets: Array<LiveClass> = []
  readonly #project: LiveProject
  readonly #options: CheckOptions
  readonly #targetsByName = new Map<string, LiveClass>()
  /** The first line with each problem, and the number of further ones. */
  readonly #problems = new Map<string, { readonly line: number; more: number }>()
  readonly #ignoredVersions = new Map<LiveClass, number>()
  readonly #doubts = new Set<string>()
  #badLines = 0
  #exportedClass: string | undefined

  constructor(project: LiveProject, options: CheckOptions) {
    this.#project = project
    this.#options = options
  }

  /** Fills the spool, and returns the number of rows. Names the bad lines, and then throws a `Failure`. */
  async run(spool: Spool): Promise<number> {
    const progress = new RowProgress((count) => `Checked ${count} rows so far`)
    for await (const rows of readRows(this.#options, (line, doubt) => this.#warn(line, doubt))) {
      const [checked, asked] = [Array<SpooledRow>(), Array<Promise<unknown>>()]
      for (const row of rows)
        try {
          if ("problem" in row) throw new BadValue(row.problem)
          const name = this.#options.type ?? row.type
          const target = this.#targetsByName.get(name ?? "") ?? (await this.#open(name))
          checked.push(this.#check(row, target, asked))
        } catch (cause) {
          this.#reject(row.line, cause)
        }
      spool.add(checked)
      await Promise.all(asked)
      progress.add(rows.length)
      if (this.#badLines >= PROBLEMS_MAX)
        throw this.#refusal(`its first ${formatCountOf(progress.count, "row")}`)
    }
    for (const { first, last, key } of spool.duplicates())
      this.#note(
        last,
        first === last ? `two rows have the key ${quoted(key)}` : `line ${first} has the same key`,
      )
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

  #check(row: InputRow, target: LiveClass, asked: Array<Promise<unknown>>): SpooledRow {
    const [{ line, key }, declared, options] = [row, target.fields, this.#options]
    checkActorKey(declared.name, key)
    this.#checkOneSource(row, target)
    let version = declared.merges || options.ignoreVersion ? 0 : (row.version ?? 0)
    if (version === 0) this.#checkOneVersion(row, target)
    if (version > declared.version)
      throw new BadValue(
        `the row has version ${version}, but ${declared.name} has only ${declared.version}. If the fields fit, pass --ignore-version`,
      )
    let fields = row.fieldsFor(declared)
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
    if (row.rescued !== undefined) {
      if (version === 0 || options.skip?.length)
        throw new BadValue(
          "a rescued row needs its version and all its fields. Omit --only, --skip and --ignore-version",
        )
      ask(checkRescue(row, target))
      return [
        line,
        this.targets.indexOf(target),
        key,
        rescuedRowOf(version, fields, row.rescued.idempotencyKeys),
        "rescued",
      ]
    }
    const state = encodeState(fields)
    if (state.length > OPERATOR_STATE_BYTES_MAX)
      throw new BadValue(
        `the fields take ${formatBytes(state.length)}, but the limit is ${formatBytes(OPERATOR_STATE_BYTES_MAX)}`,
      )
    const isLegacy = isLegacyState(state)
    if (declared.merges && !isLegacy) checkTrees(fields)
    if (isUnchecked || declared.merges || !isLegacy)
      ask(target.send(key, encode(["check", state, version] satisfies OperatorCall)))
    const call: OperatorCall = [options.overwrite ? "overwrite" : "create", state, version]
    return [line, this.targets.indexOf(target), key, encode(call)]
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

async function checkRescue({ key, rescued }: InputRow, target: LiveClass): Promise<void> {
  const answer = await target.send(key, encode(["rescue", new Uint8Array(), 0] satisfies OperatorCall))
  if (answer === "kept") return
  if (rescued?.marks.includes("beforeRestore"))
    throw new BadValue(
      'this state was saved before the group was restored. It is right if the actor was erased only once. Then remove "beforeRestore"',
    )
  if (rescued?.marks.includes("foreseen"))
    throw new BadValue(
      'this state was saved before the erasure, so it lacks any later command. First import the file of the upgrade or of a new rescue. If no command has followed, remove "foreseen"',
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
