import { Ajv2020, type ErrorObject, type ValidateFunction } from "ajv/dist/2020.js"
import type { JsonSchema } from "../api.ts"
import { InvalidJson, isJsonArray, isJsonObject, type Json, pathOf } from "../json.ts"
import { alternativesOf, NATURAL_PATTERN, POSITIVE_PATTERN, tagOf } from "./forms.ts"
import { tolerantFormOf, tolerantSchemaOf } from "./tolerance.ts"

/** Throws {@link InvalidJson} if the value does not match. */
export type Validator = (json: Json) => void

/**
 * Compiles a schema. Returns undefined if Ajv cannot, which leaves the check to the replicas. A tolerant validator
 * also passes the values that only the replicas can judge.
 */
export function validatorOf(schema: JsonSchema, rigour: "strict" | "tolerant"): Validator | undefined {
  let validate: ValidateFunction
  try {
    // An instance keeps every schema that it has compiled, so each schema gets its own.
    const ajv = new Ajv2020(OPTIONS)
    validate =
      rigour === "strict" ? ajv.compile(schema) : withTolerantKeywords(ajv).compile(tolerantSchemaOf(schema))
  } catch {
    return undefined
  }
  return (json) => {
    if (validate(json)) return
    const error = errorOf(validate.errors ?? [], json)
    if (rigour === "strict" || !validate(tolerantFormOf(json))) throw error
  }
}

const OPTIONS = {
  meta: false,
  validateSchema: false,
  strict: false,
  logger: false,
  validateFormats: false,
  ownProperties: true,
  verbose: true,
  multipleOfPrecision: 7,
  code: { regExp: Object.assign(compilePattern, { code: "compilePattern" }) },
} as const

/** Replaces the keywords that schema libraries read more generously than JSON Schema does. */
function withTolerantKeywords(ajv: Ajv2020): Ajv2020 {
  return ajv
    .removeKeyword("multipleOf")
    .addKeyword({
      keyword: "multipleOf",
      type: "number",
      errors: false,
      error: { message: ({ schema }) => `must be multiple of ${schema}` },
      validate(step: number, value: number) {
        const count = Math.abs(value / step) // its rounding error grows with it
        return !(Math.abs(count - Math.round(count)) > 1e-7 + count * 1e-14)
      },
    })
    .removeKeyword("minLength")
    .addKeyword({
      keyword: "minLength",
      type: "string",
      errors: false,
      error: { message: ({ schema }) => `must NOT have fewer than ${schema} characters` },
      validate: (min: number, text: string) => text.length >= min, // in UTF-16 units, not in code points
    })
}

/** A pattern comes from a regular expression with or without Unicode mode, so a match in either counts. */
function compilePattern(source: string): Pick<RegExp, "test"> {
  // Zod writes `endsWith` with a leading `.*`, which takes quadratic time.
  const needed = source.replace(/^\.\*(?!\?)/, "")
  // Without Unicode mode, an escape such as `\p{L}` would stand for its letters.
  const patterns = (/\\[pPu]\{/.test(source) ? ["u"] : ["u", ""]).flatMap((flags) => {
    try {
      return new RegExp(needed, flags)
    } catch {
      return []
    }
  })
  const test = (text: string): boolean =>
    patterns.length === 0 || patterns.some((pattern) => pattern.test(text))
  return Object.assign({ test }, { toString: () => source }) // Ajv tells patterns apart by their text
}

function errorOf(errors: ReadonlyArray<ErrorObject>, json: Json): InvalidJson {
  // A union reports each of its members. The member that got furthest is probably the intended one.
  const error = withoutOtherMembers(errors).reduce((best, other) =>
    progressOf(other) > progressOf(best) ? other : best,
  )
  const [path, { keyword, params, message = "is invalid" }] = [pathAt(json, error.instancePath), error]
  const schema: JsonSchema = error.parentSchema ?? {}
  if (keyword === "not" && typeof schema["description"] === "string")
    return new InvalidJson({ path }, schema["description"])
  const literals = (alternativesOf(schema) ?? []).map((member) => wrongLiteralOf(member, error.data))
  const [[discriminant] = []] = literals
  if (discriminant !== undefined && literals.every((literal) => literal?.[0] === discriminant)) {
    const anyOf = literals.map((literal) => literal?.[1] ?? {})
    return new InvalidJson({ path: pathOf(path, discriminant) }, `must be ${expectationOf({ anyOf })}`)
  }
  if (isShapeError(error)) return new InvalidJson({ path }, `must be ${expectationOf(schema)}`)
  if (keyword === "required")
    return new InvalidJson({ path: pathOf(path, params["missingProperty"]) }, "is missing")
  if (keyword === "additionalProperties")
    return new InvalidJson({ path: pathOf(path, params["additionalProperty"]) }, "is not a known field")
  return new InvalidJson({ path }, SIGNS.get(params["pattern"]) ?? message)
}

/** Drops the errors of the union members that a literal field, such as `kind`, rules out. */
function withoutOtherMembers(errors: ReadonlyArray<ErrorObject>): ReadonlyArray<ErrorObject> {
  const others = errors.flatMap(({ keyword, schemaPath, parentSchema = {}, data }) =>
    (keyword === "anyOf" ? (alternativesOf(parentSchema) ?? []) : []).flatMap((member, i) =>
      wrongLiteralOf(member, data) === undefined ? [] : `${schemaPath}/${i}/`,
    ),
  )
  const kept = errors.filter(({ schemaPath }) => !others.some((other) => schemaPath.startsWith(other)))
  return kept.length > 0 ? kept : errors
}

/** Returns a field of the value that has none of the values that the schema lists for it. */
function wrongLiteralOf(
  { properties }: JsonSchema,
  data: unknown,
): readonly [string, JsonSchema] | undefined {
  if (typeof data !== "object" || data === null || !isJsonObject(properties)) return undefined
  for (const [name, field] of Object.entries(properties)) {
    if (!isJsonObject(field) || !isJsonArray(field["enum"]) || !Object.hasOwn(data, name)) continue
    if (!field["enum"].includes(Reflect.get(data, name))) return [name, field]
  }
  return undefined
}

function progressOf(error: ErrorObject): number {
  const depth = error.instancePath.split("/").length
  if (error.keyword === "anyOf") return depth + 0.2
  return isShapeError(error) ? depth : depth + 0.3
}

/** Whether the value is of another kind altogether. */
function isShapeError({ keyword, parentSchema = {} }: ErrorObject): boolean {
  return (
    ["type", "enum", "anyOf"].includes(keyword) ||
    tagOf(parentSchema) !== undefined ||
    "x-value" in parentSchema
  )
}

function expectationOf(schema: JsonSchema): string {
  const [members, { enum: values, type, "x-value": name }] = [alternativesOf(schema), schema]
  if (members !== undefined) return [...new Set(members.map(expectationOf))].join(", or ")
  if (isJsonArray(values)) return values.map((value) => JSON.stringify(value)).join(" or ")
  if (typeof name === "string") return `an instance of ${name}, written {"$value":["${name}",…]}`
  if (typeof type !== "string") return "a value that matches the schema"
  return (
    EXAMPLES.get(tagOf(schema)) ?? (type === "null" ? type : `${/^[aeiou]/.test(type) ? "an" : "a"} ${type}`)
  )
}

/** Converts a JSON Pointer into a path. */
function pathAt(root: Json, pointer: string): string {
  let [path, at]: [string, Json | undefined] = ["", root]
  for (const token of pointer.split("/").slice(1)) {
    const key = token.replaceAll("~1", "/").replaceAll("~0", "~")
    path = pathOf(path, isJsonArray(at) ? Number(key) : key)
    at = isJsonArray(at) ? at[Number(key)] : isJsonObject(at) ? at[key] : undefined
  }
  return path
}

const EXAMPLES: ReadonlyMap<string | undefined, string> = new Map([
  ["$bigint", 'a bigint, such as {"$bigint":"12"}'],
  ["$date", 'a Date, such as {"$date":"2030-01-31T12:00:00Z"}'],
  ["$bytes", 'bytes, such as {"$bytes":"AQI="}'],
  ["$set", 'a Set, such as {"$set":[1,2]}'],
  ["$map", 'a Map, such as {"$map":[["a",1]]}'],
  ["$undefined", 'undefined, written {"$undefined":true}'],
])

const SIGNS: ReadonlyMap<unknown, string> = new Map([
  [POSITIVE_PATTERN, "must be > 0"],
  [NATURAL_PATTERN, "must be >= 0"],
])
