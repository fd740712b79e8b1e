import { isDate } from "node:util/types"
import { OpaqueValue } from "@lockstep/core"
import type { JsonSchema } from "../description/api.ts"
import { InvalidJson, isJsonArray, isJsonObject, type Json, setField, toJson } from "../description/json.ts"
import { alternativesOf, ANY, tagOf } from "../description/schema/forms.ts"
import type { Validator, validatorOf } from "../description/schema/validator.ts"

/**
 * Returns a result without the parts that its schema does not declare, as a typed client's `returns` does. Rejects with
 * TypeError if an object or a collection stands where the schema has none.
 */
export async function declaredResultOf(
  target: string,
  schema: JsonSchema,
  result: unknown,
): Promise<unknown> {
  if (tagOf(schema) === "$undefined") return undefined
  if (kindOf(result) === undefined || declaresNothing(schema)) return result
  const filter = FILTERS.get(schema) ?? (await filterOf(schema))
  try {
    return filter.apply([schema], result)
  } catch (cause) {
    if (cause !== MISMATCH) throw cause
    throw new TypeError(
      `${target} was executed, but its result does not have the shape of its \`returns\` schema. Correct the method or the schema.`,
      { cause },
    )
  }
}

const FILTERS = new WeakMap<JsonSchema, ResultFilter>()
const MISMATCH = new TypeError("a part of the result is of a kind that its schema does not admit")

async function filterOf(schema: JsonSchema): Promise<ResultFilter> {
  // Ajv is slow to load, and only choices need it.
  const hasChoices = /"(anyOf|oneOf|propertyNames)":/.test(JSON.stringify(schema))
  const loaded = hasChoices ? await import("../description/schema/validator.ts") : undefined
  return FILTERS.getOrInsertComputed(schema, () => new ResultFilter(schema, loaded?.validatorOf))
}

/** Copies the declared parts of the values of one schema. */
class ResultFilter {
  readonly #definitions: { readonly [name: string]: Json }
  readonly #compile: typeof validatorOf | undefined
  readonly #validators = new Map<JsonSchema, Validator | undefined>()

  constructor({ $defs }: JsonSchema, compile: typeof validatorOf | undefined) {
    this.#definitions = isJsonObject($defs) ? $defs : {}
    this.#compile = compile
  }

  /** Keeps what any of the schemas declares. There are several within an intersection. Throws MISMATCH. */
  apply(schemas: ReadonlyArray<JsonSchema>, value: unknown): unknown {
    const kind = kindOf(value)
    if (kind === undefined) return value
    const parts = schemas.flatMap((schema) => this.#partsOf(schema, value, kind))
    if (parts.some(declaresNothing)) return value
    if (!parts.every((part) => admits(part, kind))) throw MISMATCH
    if (Array.isArray(value)) return this.#items(parts, value)
    if (value instanceof OpaqueValue) return value
    if (!(value instanceof Map || value instanceof Set)) return this.#fields(parts, Object(value))
    const contents = parts.flatMap((part) => fieldOf(part, kind))
    const items = this.#items(contents, [...value])
    return value instanceof Set ? new Set(items) : new Map(items as Array<[unknown, unknown]>) // pairs stay pairs
  }

  /** Resolves references, intersections and unions into the schemas that apply to the value. */
  #partsOf(schema: JsonSchema, value: unknown, kind: Kind): ReadonlyArray<JsonSchema> {
    const { $ref, allOf, type } = schema
    const members = alternativesOf(schema)
    const inner = [
      ...(typeof $ref === "string" ? schemasOf(this.#definitions[$ref.slice("#/$defs/".length)]) : []),
      ...(isJsonArray(allOf) && type === undefined ? allOf.filter(isJsonObject) : []),
      ...(members === undefined ? [] : [this.#choose(members, value, kind)]),
    ].flatMap((one) => this.#partsOf(one, value, kind))
    return inner.length > 0 && type === undefined ? inner : [schema, ...inner]
  }

  /** Returns the first member of a union that matches the value, as schema libraries do. */
  #choose(members: ReadonlyArray<JsonSchema>, value: unknown, kind: Kind): JsonSchema {
    const fitting = members.filter((member) => admits(member, kind))
    const json = fitting.length > 1 ? toJson(value) : undefined
    const chosen = fitting.find((member) => json === undefined || this.#matches(member, json))
    if (chosen === undefined) throw MISMATCH
    return chosen
  }

  #items(parts: ReadonlyArray<JsonSchema>, items: ReadonlyArray<unknown>): Array<unknown> {
    const kept: Array<unknown> = []
    for (const item of items) {
      const schemas = parts.flatMap((part) => itemOf(part, kept.length))
      if (schemas.length === 0) break
      kept.push(this.apply(schemas, item))
    }
    return kept
  }

  #fields(parts: ReadonlyArray<JsonSchema>, fields: object): object {
    const kept: Record<string, unknown> = {}
    for (const [name, field] of Object.entries(fields)) {
      const naming = parts.filter(({ propertyNames }) =>
        schemasOf(propertyNames).every((names) => this.#matches(names, name)),
      )
      const schemas = naming.flatMap((part) => fieldOf(part, name))
      if (schemas.length > 0) setField(kept, name, this.apply(schemas, field))
    }
    return kept
  }

  #matches(schema: JsonSchema, json: Json): boolean {
    const validate = this.#validators.getOrInsertComputed(schema, () =>
      this.#compile?.({ ...schema, $defs: this.#definitions }, "tolerant"),
    )
    try {
      validate?.(json)
      return validate !== undefined
    } catch (cause) {
      if (cause instanceof InvalidJson) return false
      throw cause
    }
  }
}

type Kind = "array" | "object" | "$map" | "$set" | "$value"

/** Returns undefined for a value that has no parts. */
function kindOf(value: unknown): Kind | undefined {
  if (typeof value !== "object" || value === null || isDate(value) || ArrayBuffer.isView(value))
    return undefined
  if (value instanceof OpaqueValue) return "$value"
  if (value instanceof Map) return "$map"
  if (value instanceof Set) return "$set"
  return Array.isArray(value) ? "array" : "object"
}

/** A reference or a combination has no type of its own, and its members decide. */
function admits(schema: JsonSchema, kind: Kind): boolean {
  const { type } = schema
  if (type === undefined) return !LITERAL_KEYWORDS.some((keyword) => keyword in schema)
  return [tagOf(schema) ?? ("x-value" in schema ? "$value" : type)].flat().includes(kind)
}

const LITERAL_KEYWORDS = ["enum", "const", "not"]
const SHAPE_KEYWORDS = ["type", "$ref", "anyOf", "oneOf", "allOf", "properties", "items", ...LITERAL_KEYWORDS]

function declaresNothing(schema: JsonSchema): boolean {
  return !SHAPE_KEYWORDS.some((keyword) => keyword in schema)
}

/** Without `additionalProperties`, an object's schema accepts other fields but drops them. */
function fieldOf({ properties, additionalProperties }: JsonSchema, name: string): ReadonlyArray<JsonSchema> {
  const isListed = isJsonObject(properties) && Object.hasOwn(properties, name)
  return schemasOf(isListed ? properties[name] : additionalProperties)
}

function itemOf({ prefixItems, items, maxItems }: JsonSchema, index: number): ReadonlyArray<JsonSchema> {
  const listed = isJsonArray(prefixItems) ? prefixItems[index] : undefined
  return schemasOf(listed ?? items ?? (prefixItems === undefined && maxItems !== 0))
}

/** In a JSON Schema, `true` admits every value and `false` none. */
function schemasOf(json: Json | undefined): ReadonlyArray<JsonSchema> {
  return isJsonObject(json) ? [json] : json === true ? [ANY] : []
}
