import { spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { changedFieldsOf, checkActorKey, type OperatorCall, type ReadState } from "@lockstep/actor"
import {
  ActorError,
  decodeState,
  encode,
  encodeState,
  InvalidArgument,
  LockstepError,
  Unsupported,
} from "@lockstep/core"
import { Failure } from "@lockstep/operator/text"
import { executorsOf } from "@lockstep/replication"
import { isJsonObject, parseJson, stringifyJson } from "@lockstep/runtime/dynamic"
import { announceTarget } from "../deployment/address.ts"
import { print, printStderr } from "../subcommand.ts"
import { printable, printEscaped } from "../terminal.ts"
import { type ClassFields, missingClassText } from "./class-fields.ts"
import { withJsonChanges } from "./exact-state.ts"
import { type LiveClass, LiveProject, problemOfRefusal, type ProjectFlags } from "./live-project.ts"
import {
  BadValue,
  type Fields,
  jsonOfFields,
  jsonTextOf,
  quoted,
  readingJson,
  sampleOf,
  typeOf,
} from "./value.ts"
import { splitTypedName, valueOfText } from "./value-text.ts"

interface EditOptions extends ProjectFlags {
  readonly type: string
  readonly key: string
  readonly assignments: ReadonlyArray<string>
  readonly expect: ReadonlyArray<string>
  readonly unchecked: boolean
  readonly dryRun: boolean
}

const SHOWN_LENGTH_MAX = 200

/** Runs `lockstep edit`. */
export async function editActor(options: EditOptions): Promise<void> {
  await using project = await LiveProject.open(options, "writer")
  announceTarget(project.address)
  const api = project.find(options.type)
  if (api === undefined)
    throw new Failure("usage", `${missingClassText(project.classNames, options.type)}.`, "name one of them")
  if (executorsOf(api.mode.kind) === "any")
    throw refusal(
      `${api.name} is ${api.mode.kind}, and that mode has no compare-and-set`,
      "export the actor, change the file, and import it with --overwrite",
    )
  const editor = new Editor()
  try {
    await edit(await project.open(api), editor, options)
    editor.discard()
  } catch (cause) {
    editor.keep()
    if (cause instanceof BadValue || cause instanceof Unsupported || cause instanceof InvalidArgument) {
      const problem = cause instanceof InvalidArgument ? problemOfRefusal(cause) : cause.message
      throw new Failure("usage", printable(`${problem}. Nothing was changed.`), "lockstep edit --help")
    }
    if (cause instanceof ActorError)
      throw refusal(String(cause.data), "import the whole actor with --overwrite")
    if (!(cause instanceof LockstepError)) throw cause
    throw new Failure(
      cause.tookEffect === "no" ? "refused" : "failed",
      cause.message,
      "lockstep inspect shows the actor",
    )
  }
}

async function edit(target: LiveClass, editor: Editor, options: EditOptions): Promise<void> {
  const [{ key }, declared] = [options, target.fields]
  checkActorKey(declared.name, key)
  const actor = `${declared.name} ${quoted(key)}`
  const send = (...call: OperatorCall): Promise<unknown> => target.send(key, encode(call))
  const [assigned, expected] = [options.assignments.map(assignmentOf), options.expect.map(assignmentOf)]
  const isWhole = assigned.length === 0
  const names = isWhole ? [] : [...assigned, ...expected].map(({ name }) => name)
  const read = (await send("read", ...names)) as ReadState | null // the result of a read
  if (read === null)
    throw refusal(`${actor} does not exist`, "check the key, or create the actor with lockstep import")
  const { tables = [] } = read
  const table = names.find((name) => tables.includes(name))
  if (table !== undefined)
    throw refusal(
      `${table} is a table, and an edit leaves tables alone`,
      "export the actor, change the lines of its entries, and import them with --overwrite",
    )
  if (isWhole && tables.length > 0)
    printStderr(printable(`Tables are not shown, and stay as they are: ${tables.join(", ")}.`))
  const before: Fields = decodeState(read.state)
  // An assignment cannot state freezing or sharing, so only the JSON forms are compared.
  const seen = withAssignments(before, expected, declared)
  const unexpected = changedFieldsOf(before, seen).find(
    (name) => !Object.hasOwn(before, name) || jsonTextOf(before[name]) !== jsonTextOf(seen[name]),
  )
  if (unexpected !== undefined)
    throw refusal(
      `${unexpected} of ${actor} is ${shownOf(before, unexpected)}`,
      "check whether the edit is still right",
    )
  const edited = isWhole ? await editor.edit(before) : withAssignments(before, assigned, declared)
  const after = options.unchecked ? edited : checked(before, edited, declared)
  const changed = changedFieldsOf(before, after)
  if (changed.length === 0) return printEscaped(`${actor} has these values. Nothing was changed.`)
  // A field that is written alone no longer shares objects with the others.
  const state = encodeState(isWhole ? after : Object.fromEntries(changed.map((name) => [name, after[name]])))
  if (!options.dryRun && (await send("edit", state, isWhole ? read.version : 0, read.digest)) === "kept")
    throw refusal(`a call has changed ${actor} since it was read`, "run the command again")
  printEscaped(
    actor,
    ...changed.map((name) => `  ${name}: ${shownOf(before, name)} → ${shownOf(after, name)}`),
  )
  if (options.dryRun) print("Nothing was changed.")
}

interface Assignment {
  readonly name: string
  readonly type: string | undefined
  readonly text: string
}

function assignmentOf(argument: string): Assignment {
  const [, name, text = ""] = /^([^=]+)=(.*)$/s.exec(argument) ?? []
  if (name === undefined) throw new BadValue(`${quoted(argument)} does not have the form field=value`)
  return { ...splitTypedName(name.trim()), text }
}

function withAssignments(
  fields: Fields,
  assignments: ReadonlyArray<Assignment>,
  declared: ClassFields,
): Fields {
  const values = assignments.map(({ name, type, text }, index) => {
    if (assignments.findIndex((other) => other.name === name) < index)
      throw new BadValue(`${quoted(name)} is given twice`)
    const isKnown = declared.names.includes(name) || Object.hasOwn(fields, name)
    const own = isKnown
      ? (declared.typeOf(name) ?? (text === "null" ? "JSON" : typeOf(fields[name])))
      : "string"
    const sample = declared.samples.get(name) ?? sampleOf(fields[name])
    return [name, valueOfText(text, { name, type: type ?? own, dialect: declared.dialect, sample })]
  })
  return { ...fields, ...Object.fromEntries(values) }
}

/** Checks only the changes, because the rest of the actor may be in any state. */
function checked(before: Fields, after: Fields, declared: ClassFields): Fields {
  const names = changedFieldsOf(before, after).filter(
    (name) => declared.names.includes(name) || !Object.hasOwn(before, name),
  )
  const changes = Object.fromEntries(
    names.flatMap((name) => (Object.hasOwn(after, name) ? [[name, after[name]]] : [])),
  )
  declared.conform(changes, "some")
  const missing = names.find((name) => !Object.hasOwn(changes, name))
  if (missing !== undefined) throw new BadValue(`${missing} is missing`)
  return { ...after, ...changes }
}

function shownOf(fields: Fields, name: string): string {
  const text = Object.hasOwn(fields, name) ? jsonTextOf(fields[name]) : "absent"
  return text.length > SHOWN_LENGTH_MAX ? `${text.slice(0, SHOWN_LENGTH_MAX)}…` : text
}

/** Lets the user change fields in a temporary file, which outlives a failed edit. */
class Editor {
  #file: string | undefined

  async edit(fields: Fields): Promise<Fields> {
    const program = process.env["VISUAL"] || process.env["EDITOR"]
    if (!program)
      throw new BadValue("there is no field=value, and neither $VISUAL nor $EDITOR names an editor")
    const file = (this.#file = join(mkdtempSync(join(tmpdir(), "lockstep-edit-")), "actor.json"))
    writeFileSync(file, `${stringifyJson(jsonOfFields(fields), 2)}\n`)
    const [code] = await once(spawn(`${program} "${file}"`, { shell: true, stdio: "inherit" }), "exit")
    if (code !== 0) throw new BadValue(`the editor ${program} has failed`)
    const json = readingJson("the file", () => parseJson(readFileSync(file, "utf8").trim()))
    if (!isJsonObject(json)) throw new BadValue("the file must hold an object of fields")
    return withJsonChanges(fields, json, "To replace the whole field, pass field=value")
  }

  keep(): void {
    if (this.#file !== undefined) printStderr(`Your version is in ${this.#file}`)
  }

  discard(): void {
    if (this.#file !== undefined) rmSync(join(this.#file, ".."), { recursive: true })
  }
}

function refusal(problem: string, next: string): Failure {
  return new Failure("refused", printable(`${problem}. Nothing was changed.`), next)
}
