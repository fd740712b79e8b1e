import {
  type ApiParameter,
  type Json,
  jsonFromText,
  type JsonSchema,
  parseJson,
  textSchemaOf,
} from "lockstep/dynamic"
import { checkDepth } from "./body.ts"
import { repeatedRefusal } from "./query.ts"

/** The way in which a query string carries an argument. The OpenAPI document and the parser both follow it. */
export interface QueryForm {
  /** The schema of the query parameter, in OpenAPI's default style. Undefined if its text is JSON. */
  readonly schema: JsonSchema | undefined
  /** The argument of a GET without the parameter. Generated clients send nothing for null or an empty array. */
  readonly omitted: Json | undefined
  /** Returns the argument's JSON form, from the text of each occurrence. Throws InvalidJson or a Refusal. */
  read(texts: ReadonlyArray<string>, depthMax: number): Json
}

export function queryFormOf(parameter: ApiParameter): QueryForm {
  return listFormOf(parameter) ?? singleFormOf(parameter)
}

/** An array of plain values repeats the parameter, or is one JSON array. */
function listFormOf({ name, schema, isOptional }: ApiParameter): QueryForm | undefined {
  const { type, items, prefixItems, minItems = 0 } = schema
  if (type !== "array" || prefixItems !== undefined || !isSchema(items) || isNullable(items)) return undefined
  const item = singleFormOf({ name, schema: items, isOptional: false })
  if (item.schema === undefined) return undefined
  return {
    schema: { ...schema, items: item.schema },
    omitted: isOptional || minItems !== 0 ? undefined : [],
    read(texts, depthMax) {
      const [first = ""] = texts
      if (texts.length === 1 && first === "" && minItems === 0) return [] // as OpenAPI writes an empty array
      if (texts.length > 1 || !/^\s*\[/.test(first) || !isJson(first))
        return texts.map((text) => item.read([text], depthMax))
      checkDepth(first, depthMax)
      return parseJson(first)
    },
  }
}

function singleFormOf(parameter: ApiParameter): QueryForm {
  const schema = textSchemaOf(parameter.schema)
  const takesNull = isNullable(parameter.schema)
  return {
    schema: schema && takesNull ? { anyOf: [schema, { type: "null" }] } : schema,
    omitted: !parameter.isOptional && takesNull ? null : undefined,
    read([text = "", ...others], depthMax) {
      if (others.length > 0) throw repeatedRefusal(parameter.name)
      if (schema?.["type"] !== "string") checkDepth(text, depthMax)
      return jsonFromText(parameter, text)
    },
  }
}

/** A GET gives such a parameter any text: as JSON if it is that, and otherwise as a string. */
export function isUntyped({ schema }: ApiParameter): boolean {
  return Object.keys(schema).every((keyword) => keyword === "description")
}

export function isJson(text: string): boolean {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

function isNullable({ type, anyOf }: JsonSchema): boolean {
  return type === "null" || (Array.isArray(anyOf) && anyOf.filter(isSchema).some(isNullable))
}

export function isSchema(json: Json | undefined): json is JsonSchema {
  return typeof json === "object" && json !== null && !Array.isArray(json)
}
