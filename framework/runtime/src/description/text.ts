import type { ApiParameter, JsonSchema } from "./api.ts"
import { isJsonObject, type Json, nestedError, parseJson } from "./json.ts"
import { alternativesOf, anyOf, isAny, isCoercing, tagOf } from "./schema/forms.ts"

/**
 * Returns the JSON form of an argument that was given as text, in a query string or on a command line. A string,
 * a bigint, a Date or bytes need no quotes or tag if the parameter takes nothing else but null. Any other value
 * is JSON. If the parameter may be a string, text that does not start like JSON is one. Throws {@link InvalidJson}.
 *
 * @example
 * ```ts
 * import { jsonFromText } from "lockstep/dynamic"
 *
 * console.log(jsonFromText({ name: "zip", schema: { type: "string" }, isOptional: false }, "10115")) // "10115"
 * ```
 */
export function jsonFromText(parameter: ApiParameter | undefined, text: string): Json {
  const schema = parameter?.schema ?? {}
  const [members, plain] = [alternativesOf(schema) ?? [schema], plainFormOf(schema)]
  if (text === "null" && members.some(isNull)) return null
  // A query string turns the plus sign of a time zone into a space.
  if (plain?.tag === "$date" && /^[\d-]+T[\d:.]+ \d\d:\d\d$/.test(text))
    return { $date: text.replace(" ", "+") }
  const coerces = [schema, ...members].some(isCoercing)
  if (plain?.tag !== undefined) {
    if (coerces ? TAGGED_TEXTS.get(plain.tag)?.test(text) : !/^\s*\{/.test(text)) return { [plain.tag]: text }
  } else if (plain?.schema["type"] === "string") return text
  if ((isAny(schema) || members.some(isString)) && !LIKE_JSON.test(text)) return text
  if (coerces && !LIKE_JSON.test(text.trim())) return text
  try {
    return parseJson(text)
  } catch (cause) {
    throw parameter === undefined ? cause : nestedError(cause, parameter.name)
  }
}

/**
 * Returns the schema of the plain text that {@link jsonFromText} reads for a parameter's schema, apart from `null`.
 * Returns undefined if the text must be JSON.
 *
 * @example
 * ```ts
 * import { textSchemaOf } from "lockstep/dynamic"
 *
 * console.log(textSchemaOf({ anyOf: [{ type: "string" }, { type: "null" }] })) // { type: "string" }
 * ```
 */
export function textSchemaOf(schema: JsonSchema): JsonSchema | undefined {
  return plainFormOf(schema)?.schema
}

/** `tag` is present if the text is the content of that tag. */
function plainFormOf(schema: JsonSchema): { readonly schema: JsonSchema; readonly tag?: string } | undefined {
  const members = (alternativesOf(schema) ?? [schema]).filter((member) => !isNull(member))
  const [first = {}] = members
  const [{ type = null, properties }, tag = ""] = [first, tagOf(first)]
  if (
    members.length === 1 &&
    TAGGED_TEXTS.has(tag) &&
    isJsonObject(properties) &&
    isJsonObject(properties[tag])
  )
    return { schema: properties[tag], tag }
  if (!PLAIN_TYPES.has(type) || members.some((member) => member["type"] !== type)) return undefined
  if (members.length === 1) return { schema: first }
  return members.every((member) => "enum" in member)
    ? { schema: { type, enum: [...new Set(members.flatMap((member) => member["enum"] ?? []))] } }
    : { schema: { type, ...anyOf(members) } }
}

const PLAIN_TYPES: ReadonlySet<Json> = new Set(["string", "number", "integer", "boolean"])

/** The tags whose content is a string, and the look of that string. A schema that coerces gets any other text. */
const TAGGED_TEXTS: ReadonlyMap<string, RegExp> = new Map([
  ["$bigint", /^-?(0|[1-9]\d*)$/],
  ["$date", /^[\d-]+T\d\d:\d\d:[\d.]+(Z|[+-]\d\d:\d\d)$/i],
  ["$bytes", /^[A-Za-z0-9+/]*={0,2}$/],
])

const LIKE_JSON = /^(["[{].*|true|false|null|-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?)$/s
const isString = ({ type }: JsonSchema): boolean => type === "string"
const isNull = ({ type }: JsonSchema): boolean => type === "null"
