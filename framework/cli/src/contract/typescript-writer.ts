import {
  alternativesOf,
  type ApiMethod,
  isJsonArray,
  isJsonObject,
  type Json,
  type JsonSchema,
  tagOf,
} from "@lockstep/runtime/dynamic"
import { printableJson } from "../terminal.ts"

/** Returns a method's signature in TypeScript's syntax, for people to read. */
export function signatureOf(method: ApiMethod): string {
  const types = new TypeWriter("Recursive")
  return `${method.name}(${types.parametersOf(method)}): ${types.resultOf(method)}`.replaceAll(
    /\bReadonly(?=(Array|Map|Set)<)/g,
    "",
  )
}

/** Returns a name as the key of a property or method. `new(…)` would declare a constructor. */
export function propertyNameOf(name: string): string {
  return IDENTIFIER.test(name) && name !== "new" ? name : printableJson(name)
}

const IDENTIFIER = /^[\p{ID_Start}_$][\p{ID_Continue}$]*$/u

/** The facts about one parameter's or result's schema that its parts need. */
interface Scope {
  /** `"Readonly"` for a parameter, so that callers may pass collections of either kind. */
  readonly prefix: "Readonly" | ""
  /** The aliases of the schema's `$defs`, by reference. */
  readonly aliases: ReadonlyMap<Json | undefined, string>
}

/** Writes the TypeScript types of the values that the schemas of a JSON form stand for. */
export class TypeWriter {
  /** The declarations of the recursive types that have been used. */
  readonly aliases: Array<string> = []
  readonly #stem: string
  #count = 0

  /** Each alias is named after `stem`. */
  constructor(stem: string) {
    this.#stem = stem
  }

  parametersOf({ parameters }: ApiMethod): string {
    const required = parameters.findLastIndex(({ isOptional }) => !isOptional)
    const all = parameters.map(({ name, schema, isOptional }, i) => {
      const [label, type] = [IDENTIFIER.test(name) ? name : `arg${i}`, this.#rootOf(schema, "Readonly")]
      return i > required
        ? `${label}?: ${type}`
        : `${label}: ${unionOf(isOptional ? [type, "undefined"] : [type])}`
    })
    return all.join(", ")
  }

  /** For a workflow, returns the type of its run's result. */
  resultOf(method: ApiMethod): string {
    const { result } = method.workflow ?? method
    return tagOf(result) === "$undefined" ? "void" : this.#rootOf(result, "")
  }

  #rootOf(schema: JsonSchema, prefix: Scope["prefix"]): string {
    const definitions = Object.entries(objectOf(schema["$defs"]))
    const aliases = new Map(
      definitions.map(([name]) => [`#/$defs/${name}`, `${this.#stem}_${++this.#count}`]),
    )
    for (const [name, definition] of definitions)
      this.aliases.push(
        `export type ${aliases.get(`#/$defs/${name}`)} = ${typeOf(definition, { prefix, aliases })}`,
      )
    return typeOf(schema, { prefix, aliases })
  }
}

function typeOf(json: Json | undefined, scope: Scope): string {
  const schema = objectOf(json)
  const [members, { type, allOf }] = [alternativesOf(schema), schema]
  const values = "const" in schema ? [schema["const"] ?? null] : schema["enum"]
  if (json === false || "not" in schema) return "never"
  if ("x-value" in schema) return "lockstep.OpaqueValue"
  if ("$ref" in schema) return scope.aliases.get(schema["$ref"]) ?? "unknown"
  if (isJsonArray(values)) return unionOf(values.map(literalOf))
  if (members !== undefined) return unionOf(members.map((member) => typeOf(member, scope)))
  if (isJsonArray(type)) return unionOf(type.map((one) => typeOf({ ...schema, type: one }, scope)))
  if (type === "object") return taggedTypeOf(schema, scope) ?? objectTypeOf(schema, scope)
  if (type === "array") return arrayTypeOf(schema, scope)
  if (type === "integer") return "number"
  if (type === "string" || type === "number" || type === "boolean" || type === "null") return type
  return isJsonArray(allOf) && allOf.length > 0
    ? allOf.map((one) => `(${typeOf(one, scope)})`).join(" & ")
    : "unknown"
}

function taggedTypeOf(schema: JsonSchema, scope: Scope): string | undefined {
  const tag = tagOf(schema)
  if (tag === undefined) return undefined
  const { items } = objectOf(objectOf(schema["properties"])[tag])
  if (tag === "$set") return `${scope.prefix}Set<${typeOf(items, scope)}>`
  if (tag !== "$map") return TAGGED_TYPES.get(tag)
  const { prefixItems: pair } = objectOf(items)
  const [key, value] = isJsonArray(pair) ? pair : []
  return `${scope.prefix}Map<${typeOf(key, scope)}, ${typeOf(value, scope)}>`
}

function objectTypeOf(
  { properties, required, additionalProperties: others }: JsonSchema,
  scope: Scope,
): string {
  const fields = Object.entries(objectOf(properties)).map(([name, field]) => {
    const [label, type] = [propertyNameOf(name), typeOf(field, scope)]
    return isJsonArray(required) && required.includes(name)
      ? `${label}: ${type}`
      : `${label}?: ${unionOf([type, "undefined"])}`
  })
  if (fields.length === 0) return `{ [key: string]: ${typeOf(others, scope)} }`
  return `{ ${[...fields, ...(isJsonObject(others) ? ["[key: string]: unknown"] : [])].join("; ")} }`
}

function arrayTypeOf({ prefixItems, items, minItems = 0 }: JsonSchema, scope: Scope): string {
  if (!isJsonArray(prefixItems)) return `${scope.prefix}Array<${typeOf(items, scope)}>`
  const fixed = prefixItems.map((item, i) =>
    i < Number(minItems) ? typeOf(item, scope) : `(${typeOf(item, scope)})?`,
  )
  const rest = isJsonObject(items) ? [`...Array<${typeOf(items, scope)}>`] : []
  return `${scope.prefix === "" ? "" : "readonly "}[${[...fixed, ...rest].join(", ")}]`
}

function literalOf(value: Json): string {
  if (typeof value !== "object" || value === null) return printableJson(value)
  const { $bigint: digits } = objectOf(value)
  return typeof digits === "string" && /^-?\d+$/.test(digits) ? `${digits}n` : "unknown"
}

function unionOf(types: ReadonlyArray<string>): string {
  return types.includes("unknown") ? "unknown" : [...new Set(types)].join(" | ") || "never"
}

function objectOf(json: Json | undefined): JsonSchema {
  return isJsonObject(json) ? json : {}
}

const TAGGED_TYPES: ReadonlyMap<string, string> = new Map([
  ["$bigint", "bigint"],
  ["$date", "Date"],
  ["$bytes", "Uint8Array"],
  ["$undefined", "undefined"],
])
