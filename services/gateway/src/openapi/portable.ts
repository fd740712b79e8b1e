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
    case "array":
      return "prefixItems" in schema ? schema : { items: {}, ...schema }
    default:
      return schema
  }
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
