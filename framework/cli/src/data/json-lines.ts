import { decodeState, unlessMalformed } from "@lockstep/core"
import { isJsonObject, type Json, parseJson } from "@lockstep/runtime/dynamic"
import { withJsonChanges } from "./exact-state.ts"
import {
  type BadLine,
  type InputChunks,
  type InputOptions,
  type InputRow,
  LINE_LENGTH_MAX,
  unreadable,
} from "./input-row.ts"
import { BadValue, fieldsOfJson, type JsonFields, readingJson } from "./value.ts"

/** Reads the lines of an export, and lines that hold a key beside the fields. `isListed` lines form an array. */
export async function* readJsonLines(
  texts: AsyncIterable<string>,
  options: InputOptions & { readonly isListed: boolean },
): InputChunks {
  let [rest, line] = ["", 0]
  const rowsOf = (lines: ReadonlyArray<string>): ReadonlyArray<InputRow | BadLine> => {
    const rows: Array<InputRow | BadLine> = []
    for (const whole of lines) {
      const trimmed = whole.trim() // also of the byte order marks of concatenated files
      const text = options.isListed ? trimmed.replace(/^[[\]]$|,$/, "") : trimmed
      line++
      try {
        if (text !== "")
          rows.push(
            rowOf(
              readingJson("the line", () => parseJson(text)),
              line,
              options,
            ),
          )
      } catch (cause) {
        if (!(cause instanceof BadValue)) throw cause
        rows.push({ line, problem: cause.message })
      }
    }
    return rows
  }
  for await (const text of texts) {
    const lines = (rest + text).split(/\r*\n|\r(?=\{)/)
    rest = lines.pop() ?? ""
    yield rowsOf(lines)
    if (rest.length > LINE_LENGTH_MAX)
      throw unreadable(options, `has more than 16 MiB in line ${line + 1}`, "write one actor on each line")
  }
  yield rowsOf([rest])
}

const ENVELOPE: ReadonlySet<string> = new Set([
  "class",
  "key",
  "version",
  "state",
  "unchecked",
  "values",
  "exact",
  "rescued",
])

function rowOf(json: Json, line: number, { keyColumn = "key", skip = [] }: InputOptions): InputRow {
  if (!isJsonObject(json)) throw new BadValue("the line is not a JSON object")
  const { class: type, version, state, unchecked, values, exact, [keyColumn]: given } = json
  if (typeof given !== "string" && !(typeof given === "number" && Number.isSafeInteger(given)))
    throw new BadValue(
      `"${keyColumn}" must hold the actor's key as a string. For another name, pass --key-column`,
    )
  const key = String(given)
  const rescued = rescueOf(json["rescued"])
  // A flat line may have fields of these names.
  const hasOwnFields =
    (values !== undefined && values !== true) ||
    (exact !== undefined && typeof exact !== "string") ||
    ("rescued" in json && !rescued)
  if (!isJsonObject(state) || hasOwnFields || !Object.keys(json).every((name) => ENVELOPE.has(name))) {
    const fieldsFor: InputRow["fieldsFor"] = ({ names, dialect }) => {
      const fields = fieldsOfJson(without(json, skip), dialect)
      for (const name of ["class", keyColumn]) if (!names.includes(name)) Reflect.deleteProperty(fields, name)
      return fields
    }
    return { line, key, type: typeof type === "string" ? type : undefined, fieldsFor }
  }
  if (type !== undefined && typeof type !== "string") throw new BadValue('"class" must be a string')
  if (version !== undefined && !(typeof version === "number" && Number.isSafeInteger(version) && version > 0))
    throw new BadValue('"version" must be a positive integer')
  const fieldsFor: InputRow["fieldsFor"] = ({ dialect }) => {
    if (exact === undefined) return fieldsOfJson(without(state, skip), values === true ? "values" : dialect)
    const original =
      typeof exact === "string" && unlessMalformed(() => decodeState(Buffer.from(exact, "base64")))
    if (!original) throw new BadValue('"exact" is damaged. Export the actor again')
    return withJsonChanges(
      original,
      without(state, skip),
      'To import only what "state" shows, remove "exact"',
    )
  }
  return { line, key, type, version, unchecked: unchecked === true, rescued, fieldsFor }
}

function rescueOf(json: Json | undefined): InputRow["rescued"] {
  if (!isJsonObject(json) || typeof json["idempotencyKeys"] !== "string") return undefined
  return {
    idempotencyKeys: Buffer.from(json["idempotencyKeys"], "base64"),
    marks: Object.keys(json).filter((name) => json[name] === true),
  }
}

function without(json: JsonFields, skip: ReadonlyArray<string>): JsonFields {
  return skip.length === 0
    ? json
    : Object.fromEntries(Object.entries(json).filter(([name]) => !skip.includes(name)))
}
