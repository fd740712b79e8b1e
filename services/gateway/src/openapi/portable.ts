import { isDeepStrictEqual } from "node:util"
import type { Json, JsonSchema } from "lockstep/dynamic"
import { isSchema } from "../query-form.ts"

/** Returns a schema of the same values, in the terms from which code generators make exact types. */
export function portableSchemaOf(described: JsonSchema): JsonSchema {
  const schema = mapParts(described, portableSchemaOf)
  switch (schema["type"]) {
    // Without a format, generators choose 32 bits.
    case "number":
      return { format: "double", ...schema }
    case "integer":
      return { format: "int64", ...schema }
    case "string":
      return schema["contentEncoding"] === "base64" ? { format: "byte", ...schema } : schema
    case "array":
      return "prefixItems" in schema ? schema : { items: {}, ...schema }
    default:
      return schema
  }
}

/** Returns `{}` for a recursive definition of any JSON value, such as `z.json()`, which generators cannot compile. */
export function portableDefinitionOf(definition: JsonSchema, name: string): JsonSchema {
  const { anyOf, ...annotations } = definition
  const self = { $ref: `#/$defs/${name}` }
  const kinds = [
    ...["string", "number", "boolean", "null"].map((type) => portableSchemaOf({ type })),
    { type: "array", items: self },
    { type: "object", additionalProperties: self },
  ]
  const isAnyJson =
    Array.isArray(anyOf) && kinds.every((kind) => anyOf.some((member) => isDeepStrictEqual(member, kind)))
  return isAnyJson ? annotations : definition
}

/** Describes each tuple of a result as an array of a union. Schemathesis cannot read a response with `prefixItems`. */
export function withoutTuples(result: JsonSchema): JsonSchema {
  const { prefixItems, ...schema } = mapParts(result, withoutTuples)
  if (!Array.isArray(prefixItems)) return schema
  const all: ReadonlyArray<Json> = [...prefixItems, ...(isSchema(schema["items"]) ? [schema["items"]] : [])]
  const [first = {}, ...others] = new Map(all.map((item) => [JSON.stringify(item), item])).values()
  return { ...schema, items: others.length === 0 ? first : { anyOf: [first, ...others] } }
}

/** Lists null as a value of a response. For the type `null`, a Go client would read null as 0 or "". */
export function withDistinctNull(body: JsonSchema): JsonSchema {
  return "anyOf" in body
    ? mapParts(body, (member) => (member["type"] === "null" ? { enum: [null] } : member))
    : body
}

/** Changes the schemas directly inside a schema. */
function mapParts(schema: JsonSchema, change: (part: JsonSchema) => JsonSchema): JsonSchema {
  const changeAll = (json: Json): Json =>
    Array.isArray(json) ? json.map(changeAll) : isSchema(json) ? change(json) : json
  return mapFields(schema, (value, keyword) => {
    if (/^(items|prefixItems|additionalProperties|(any|all|one)Of)$/.test(keyword)) return changeAll(value)
    return /^(properties|\$defs)$/.test(keyword) && isSchema(value) ? mapFields(value, changeAll) : value
  })
}

function mapFields(object: JsonSchema, change: (value: Json, name: string) => Json): JsonSchema {
  return Object.fromEntries(Object.entries(object).map(([name, value]) => [name, change(value, name)]))
}
