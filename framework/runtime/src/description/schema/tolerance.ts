import type { JsonSchema } from "../api.ts"
import { isJsonArray, isJsonObject, type Json } from "../json.ts"
import { ANY, isCoercing } from "./forms.ts"

// A JSON Schema only approximates the method's own schema. Where the two may differ, a tolerant check lets the
// value pass, and the replicas decide.

/** Returns the schema without the constraints of the parts that change a value before they check it. */
export function tolerantSchemaOf(schema: JsonSchema): JsonSchema {
  return JSON.parse(JSON.stringify(schema), (_, part: Json) =>
    isJsonObject(part) && isCoercing(part) ? ANY : part,
  )
}

/** Resolves the tags that a JSON Schema does not list: `$number`, `$object`, and `$undefined` in a field. */
export function tolerantFormOf(json: Json): Json {
  if (isJsonArray(json)) return json.map(tolerantFormOf)
  if (!isJsonObject(json)) return json
  const [number, object] = [contentOf(json, "$number"), contentOf(json, "$object")]
  if (number !== undefined) return Number(number)
  return Object.fromEntries(
    Object.entries(isJsonObject(object) ? object : json)
      .filter(([, field]) => contentOf(field, "$undefined") === undefined)
      .map(([name, field]) => [name, tolerantFormOf(field)]),
  )
}

function contentOf(json: Json, tag: string): Json | undefined {
  return isJsonObject(json) && tag in json && Object.keys(json).length === 1 ? json[tag] : undefined
}
