import { isDeepStrictEqual } from "node:util"
import { encodeState, isPlainTree, OpaqueValue } from "@lockstep/core"
import { stringifyJson } from "@lockstep/runtime/dynamic"
import { BadValue, type Fields, fieldsOfJson, type JsonFields, jsonOfFields } from "./value.ts"

// The JSON form is a tree, and lacks holes, sharing, attributes and Buffers. An export and an edit therefore keep the
// state itself beside its JSON form, and take from the JSON only what the user has changed.

/** Returns what an exported line needs beside `json`, the JSON form of its fields. */
export function annotationsOf(fields: Fields, json: JsonFields): { values?: true; exact?: string } {
  if (Object.values(fields).every((value) => typeof value !== "object" || value === null)) return {}
  const state = encodeState(fields)
  if (isPlainTree(state)) return {}
  return givesState(state, {}, json) ? { values: true } : { exact: state.toString("base64") }
}

/** Returns the fields that `json` lists, where those without a change are the originals. Throws {@link BadValue}. */
export function withJsonChanges(original: Fields, json: JsonFields, remedy: string): Fields {
  const [shown, state] = [new Map(Object.entries(jsonOfFields(original))), encodeState(original)]
  const entries = Object.entries(json).map(([name, after]) => {
    const [before, value] = [shown.get(name), original[name]]
    if (before !== undefined && stringifyJson(before) === stringifyJson(after)) return [name, value]
    const isReplaced =
      typeof after !== "object" ||
      after === null ||
      value instanceof OpaqueValue ||
      value instanceof Uint8Array
    if (before === undefined || isReplaced || givesState(state, original, { [name]: before }))
      return [name, fieldsOfJson({ [name]: after })[name]]
    if (isDeepStrictEqual(before, after)) return [name, value] // a tool has sorted the keys
    throw new BadValue(
      `${name} has parts that JSON lacks, such as holes or shared or frozen objects, and this change would lose them. ${remedy}`,
    )
  })
  return Object.fromEntries(entries)
}

function givesState(state: Buffer, others: Fields, json: JsonFields): boolean {
  try {
    return state.equals(encodeState({ ...others, ...fieldsOfJson(json) }))
  } catch (cause) {
    if (cause instanceof BadValue) return false
    throw cause
  }
}
