import { isDeepStrictEqual } from "node:util"
import type { ValueClasses } from "@lockstep/core"
import type { JsonSchema } from "../api.ts"
import {
  BASE64_PATTERN,
  BIGINT_PATTERN,
  isJsonArray,
  isJsonObject,
  type Json,
  JSON_TAGS,
  toJson,
} from "../json.ts"

// The JSON Schemas of the JSON form, from which the converters of all schema libraries build.

export const ANY: JsonSchema = {}
export const NEVER: JsonSchema = { not: {} }
export const UNDEFINED = tagged("$undefined", { const: true })
export const BIGINT = tagged("$bigint", { type: "string", pattern: BIGINT_PATTERN })
export const DATE = tagged("$date", { type: "string", format: "date-time" })
export const BYTES = tagged("$bytes", { type: "string", contentEncoding: "base64", pattern: BASE64_PATTERN })

export const NATURAL_PATTERN = "^(0|[1-9][0-9]{0,4095})$"
export const POSITIVE_PATTERN = "^[1-9][0-9]{0,4095}$"

/** A pattern cannot express every bound, so the schema keeps only the sign. Replicas check the rest. */
export function bigintFrom(min: bigint | undefined): JsonSchema {
  if (min === undefined || min < 0n) return BIGINT
  return tagged("$bigint", { type: "string", pattern: min === 0n ? NATURAL_PATTERN : POSITIVE_PATTERN })
}

export function setOf(items: JsonSchema): JsonSchema {
  return tagged("$set", { type: "array", items })
}

export function mapOf(key: JsonSchema, value: JsonSchema): JsonSchema {
  return tagged("$map", { type: "array", items: tupleOf([key, value], { required: 2 }) })
}

/** Describes the instances of a value class and of its declared subclasses. Returns undefined for any other class. */
export function instanceOf(type: unknown, values: ValueClasses): JsonSchema | undefined {
  if (typeof type !== "function" || !values.has(type.prototype ?? null)) return undefined
  const declared = [...values.byName.values()].filter(
    ({ prototype }) => prototype === type.prototype || prototype instanceof type,
  )
  return anyOf(declared.map(({ name }) => valueNamed(name)))
}

function valueNamed(name: string): JsonSchema {
  return { ...tagged("$value", tupleOf([literalsOf([name]), ANY], { required: 2 })), "x-value": name }
}

export function tupleOf(
  items: ReadonlyArray<JsonSchema>,
  { required, rest }: { readonly required: number; readonly rest?: JsonSchema | undefined },
): JsonSchema {
  return {
    type: "array",
    ...(items.length > 0 && { prefixItems: items }),
    ...(required > 0 && { minItems: required }),
    ...(rest === undefined ? { maxItems: items.length } : { items: rest }),
  }
}

/** A field that admits undefined is optional, because the JSON form leaves such a field out. */
export function objectOf(
  fields: ReadonlyArray<readonly [name: string, schema: JsonSchema]>,
  others: JsonSchema | "closed" | "open",
): JsonSchema {
  const required = fields.filter(([, schema]) => !admitsUndefined(schema)).map(([name]) => name)
  return {
    type: "object",
    ...(fields.length > 0 && {
      properties: Object.fromEntries(fields.map(([name, schema]) => [name, withoutUndefined(schema)])),
    }),
    ...(required.length > 0 && { required }),
    ...(others !== "open" && {
      additionalProperties: others === "closed" ? false : withoutUndefined(others),
    }),
  }
}

/** Returns the schema that admits exactly these primitive values. */
export function literalsOf(values: ReadonlyArray<unknown>): JsonSchema {
  const [defined, rest] = [
    values.filter((value) => value !== undefined),
    values.includes(undefined) ? [UNDEFINED] : [],
  ]
  const all = defined.map((value) => toJson(value))
  const types = new Set(all.map((json) => (json === null ? "null" : typeof json)))
  const [type] = types
  const listed = { ...(types.size === 1 && type !== undefined && { type }), enum: all }
  return anyOf([...(all.length > 0 ? [listed] : []), ...rest])
}

export function anyOf(schemas: ReadonlyArray<JsonSchema>): JsonSchema {
  const all = schemas.flatMap(
    (schema) => (Object.keys(schema).length === 1 && alternativesOf(schema)) || [schema],
  )
  if (all.some(isAny)) return ANY
  const distinct = [...new Map(all.map((schema) => [JSON.stringify(schema), schema])).values()]
  return distinct.length > 1 ? { anyOf: distinct } : (distinct[0] ?? NEVER)
}

export function optional(schema: JsonSchema): JsonSchema {
  return anyOf([schema, UNDEFINED])
}

export function nullable(schema: JsonSchema): JsonSchema {
  return anyOf([schema, { type: "null" }])
}

export function admitsUndefined(schema: JsonSchema): boolean {
  return isAny(schema) || (alternativesOf(schema)?.some(admitsUndefined) ?? isUndefined(schema))
}

export function withoutUndefined(schema: JsonSchema): JsonSchema {
  const all = alternativesOf(schema)
  if (all === undefined) return schema
  const { anyOf: _, ...annotations } = schema
  return { ...anyOf(all.filter((one) => !isUndefined(one)).map(withoutUndefined)), ...annotations }
}

/** Returns the members of a union, or undefined if the schema is none. */
export function alternativesOf(schema: JsonSchema): ReadonlyArray<JsonSchema> | undefined {
  const members = schema["anyOf"] ?? schema["oneOf"]
  return isJsonArray(members) ? members.filter(isJsonObject) : undefined
}

/** Returns the tag, such as `$bigint`, if the schema describes the form of a special value. */
export function tagOf({ required }: JsonSchema): string | undefined {
  const [tag, ...others] = isJsonArray(required) ? required : []
  return typeof tag === "string" && others.length === 0 && JSON_TAGS.has(tag) ? tag : undefined
}

export function isAny(schema: JsonSchema): boolean {
  return Object.keys(schema).every((keyword) => keyword === "description")
}

/** Marks a schema whose source also accepts other values, usually because it converts them first. */
export function coercing(schema: JsonSchema): JsonSchema {
  return isAny(schema) ? schema : { ...schema, "x-coerces": true }
}

export function isCoercing(schema: JsonSchema): boolean {
  return schema["x-coerces"] === true
}

/** Adds a regular expression. JSON Schema has no flags, so one that depends on a flag is left to the replicas. */
export function withPattern(
  schema: JsonSchema,
  { source, flags }: Pick<RegExp, "source" | "flags">,
): JsonSchema {
  return /[imsvy]/.test(flags) ? schema : withKeywords(schema, { pattern: source })
}

/** Adds keywords to a schema. Of two bounds of one kind, the tighter one counts. */
export function withKeywords(schema: JsonSchema, keywords: JsonSchema): JsonSchema {
  const merged: Record<string, Json> = { ...schema }
  for (const [keyword, value] of Object.entries(keywords)) {
    const old = merged[keyword]
    if (typeof value === "number" && !Number.isFinite(value)) continue
    if (old === undefined || keyword === "description") merged[keyword] = value
    else if (keyword === "type") merged[keyword] = old === "number" ? value : old
    else if (typeof old === "number" && typeof value === "number" && /^(exclusiveM|m)(in|ax)/.test(keyword))
      merged[keyword] = /^(exclusiveM|m)in/.test(keyword) ? Math.max(old, value) : Math.min(old, value)
    else if (!isDeepStrictEqual(old, value))
      merged["allOf"] = [...(isJsonArray(merged["allOf"]) ? merged["allOf"] : []), { [keyword]: value }]
  }
  return merged
}

export function described(schema: JsonSchema, description: unknown): JsonSchema {
  return typeof description === "string" ? { ...schema, description } : schema
}

function isUndefined(schema: JsonSchema): boolean {
  return tagOf(schema) === "$undefined"
}

function tagged(tag: string, content: JsonSchema): JsonSchema {
  return { type: "object", properties: { [tag]: content }, required: [tag], additionalProperties: false }
}
