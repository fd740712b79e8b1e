import { isCoercing, isJsonObject } from "@lockstep/runtime/dynamic"
import {
  type ApiMethod,
  type ApiParameter,
  InvalidJson,
  type Json,
  jsonFromText,
  type JsonSchema,
  parseJson,
} from "lockstep/dynamic"
import { quiet } from "./components.ts"
import { type Markup, markup } from "./markup.ts"

// The form's fields for a method's parameters, and the way back from the submitted text to arguments.

/** The types whose JSON form is one tagged string. Their fields take that string alone. */
const TAGGED = {
  $bigint: { type: "bigint", example: "0" },
  $date: { type: "Date", example: "2030-01-31T12:00:00Z" },
  $bytes: { type: "bytes (base64)", example: "" },
} as const
const OTHER_TAGS: Readonly<Record<string, string>> = { $map: "Map", $set: "Set" }
const EXAMPLE_DEPTH_MAX = 4

/** Returns the method's fields. `form` holds the text of an earlier submission. */
export function fieldsOf(
  { parameters }: ApiMethod,
  form: URLSearchParams | undefined,
): ReadonlyArray<Markup> {
  return parameters.map((parameter, index) => {
    const { name, schema, isOptional } = parameter
    const id = `argument-${index}`
    const hint = typeof schema["description"] === "string" && markup`<small>${schema["description"]}</small>`
    const control = controlOf(parameter, id, form?.get(id) ?? undefined)
    return markup`<div><label for="${id}">${name} ${quiet(`${typeNameOf(schema)}${isOptional ? ", optional" : ""}`)}</label>${control}${hint}</div>`
  })
}

/** Returns the JSON form of the submitted arguments. Throws InvalidJson, which names the parameter. */
export function argumentsOfForm({ parameters, target }: ApiMethod, form: URLSearchParams): Json {
  const entries = parameters.flatMap((parameter, index): Array<[string, Json]> => {
    const { name, schema, isOptional } = parameter
    const [text, tag] = [form.get(`argument-${index}`) ?? "", tagOf(schema)]
    if (text === "" && (isOptional || !takesEmptyText(schema))) return []
    try {
      if (choicesOf(schema) !== undefined) return [[name, parseJson(text)]]
      if (tag === undefined) return [[name, jsonFromText(parameter, text)]]
      return [[name, isCoercing(schema) ? jsonFromText(parameter, text.trim()) : { [tag]: text.trim() }]]
    } catch (cause) {
      throw cause instanceof InvalidJson ? new InvalidJson({ target, path: name }, cause.problem) : cause
    }
  })
  return Object.fromEntries(entries)
}

function takesEmptyText(schema: JsonSchema): boolean {
  return schema["type"] === "string" || tagOf(schema) === "$bytes" || variantsOf(schema).some(takesEmptyText)
}

/** Returns the parameters as TypeScript would write them. */
export function signatureOf({ parameters }: ApiMethod): string {
  const parts = parameters.map(
    ({ name, schema, isOptional }) => `${name}${isOptional ? "?" : ""}: ${typeNameOf(schema)}`,
  )
  return `(${parts.join(", ")})`
}

function controlOf({ schema, isOptional }: ApiParameter, id: string, text: string | undefined): Markup {
  const [choices, tag, type] = [choicesOf(schema), tagOf(schema), schema["type"]]
  if (choices !== undefined) {
    const values = [...(isOptional ? [""] : []), ...choices.map((choice) => JSON.stringify(choice))]
    const options = values.map(
      (value) => markup`<option value="${value}"${value === text && " selected"}>${value}</option>`,
    )
    return markup`<select id="${id}" name="${id}">${options}</select>`
  }
  if (tag !== undefined || (type !== "object" && type !== "array")) {
    const placeholder = tag === undefined ? (type === undefined ? "JSON" : "") : TAGGED[tag].example
    return markup`<input id="${id}" name="${id}" value="${text}" placeholder="${placeholder}" autocomplete="off" spellcheck="false">`
  }
  const example = JSON.stringify(exampleOf(schema, 0), undefined, 2)
  const rows = Math.min(12, Math.max(2, (text || example).split("\n").length))
  // HTML ignores a line break directly after the tag.
  return markup`<textarea id="${id}" name="${id}" rows="${rows}" placeholder="${example}" spellcheck="false">\n${text ?? (isOptional ? "" : example)}</textarea>`
}

function choicesOf(schema: JsonSchema): ReadonlyArray<Json> | undefined {
  if (schema["const"] !== undefined) return [schema["const"]]
  if (Array.isArray(schema["enum"])) return schema["enum"]
  return schema["type"] === "boolean" ? [true, false] : undefined
}

function tagOf(schema: JsonSchema): keyof typeof TAGGED | undefined {
  const [only, ...others] = Object.keys(objectOf(schema["properties"]))
  return others.length === 0 && (only === "$bigint" || only === "$date" || only === "$bytes")
    ? only
    : undefined
}

function typeNameOf(schema: JsonSchema): string {
  const [tag, type, variants] = [tagOf(schema), schema["type"], variantsOf(schema)]
  if (tag !== undefined) return TAGGED[tag].type
  if (typeof schema["x-value"] === "string") return schema["x-value"]
  if (variants.length > 0) return [...new Set(variants.map(typeNameOf))].join(" | ")
  const container = Object.entries(OTHER_TAGS).find(([name]) => name in objectOf(schema["properties"]))
  const types = [type].flat().filter((one) => typeof one === "string")
  return container?.[1] ?? (types.join(" | ") || "any")
}

/** Returns a value of the schema's shape, for the user to fill in. */
function exampleOf(schema: JsonSchema, depth: number): Json {
  const [tag, [variant], [choice] = []] = [tagOf(schema), variantsOf(schema), choicesOf(schema)]
  const given = schema["default"] ?? choice
  if (given !== undefined) return given
  if (tag !== undefined) return { [tag]: TAGGED[tag].example }
  if (depth > EXAMPLE_DEPTH_MAX) return null
  if (variant !== undefined) return exampleOf(variant, depth + 1)
  const inner = (json: Json | undefined): Json => exampleOf(objectOf(json), depth + 1)
  const { required, prefixItems, items, minimum } = schema
  switch ([schema["type"]].flat()[0]) {
    case "string":
      return ""
    case "number":
    case "integer":
      return typeof minimum === "number" ? Math.max(0, minimum) : 0
    case "array":
      return Array.isArray(prefixItems) ? prefixItems.map(inner) : items === undefined ? [] : [inner(items)]
    case "object": {
      const fields = Object.entries(objectOf(schema["properties"]))
      const needed = fields.filter(([name]) => Array.isArray(required) && required.includes(name))
      return Object.fromEntries(needed.map(([name, field]) => [name, inner(field)]))
    }
    default:
      return null
  }
}

function variantsOf(schema: JsonSchema): ReadonlyArray<JsonSchema> {
  const variants = schema["anyOf"] ?? schema["oneOf"]
  return Array.isArray(variants) ? variants.map(objectOf) : []
}

function objectOf(json: Json | undefined): JsonSchema {
  return isJsonObject(json) ? json : {}
}
