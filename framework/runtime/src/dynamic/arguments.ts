import type { ApiMethod, ApiParameter } from "./api.ts"
import { fromJson, InvalidJson, isJsonArray, isJsonObject, type Json, parseJson } from "./json.ts"

/**
 * Checks the JSON form of a call's arguments against the method's schemas, and returns the arguments. `body` is
 * an object by parameter name, an array in the parameters' order, or undefined for no arguments. Rejects with
 * {@link InvalidJson}, which names the path of the first problem.
 */
export async function argumentsFromJson(method: ApiMethod, body: Json | undefined): Promise<Array<unknown>> {
  if (body === undefined) return []
  if (isJsonArray(body)) return body.map(fromJson)
  if (isJsonObject(body)) return (method.parameters ?? []).map(({ name }) => fromJson(body[name] ?? null))
  throw new InvalidJson({ target: method.target, path: "" }, "must be an object or an array")
}

/**
 * Returns the JSON form of an argument that was given as text, in a query string or on a command line. The text
 * is a string if the parameter takes strings, and JSON otherwise.
 */
export function jsonFromText(parameter: ApiParameter | undefined, text: string): Json {
  return parameter?.schema["type"] === "string" ? text : parseJson(text)
}
