import {
  type ApiMethod,
  argumentsFromJson,
  InvalidJson,
  type Json,
  jsonFromText,
  parseJson,
} from "lockstep/dynamic"
import { checkDepth, readBody } from "./body.ts"
import type { Exchange } from "./exchange.ts"
import { Refusal } from "./problem.ts"
import { queryOf } from "./query.ts"

/** Reads and checks the arguments of a call. */
export async function readArguments(exchange: Exchange, method: ApiMethod): Promise<Array<unknown>> {
  const { request, limits } = exchange
  const body = request.method === "POST" ? await readBody(request, limits.bodyBytesMax) : ""
  return argumentsFromJson(method, argumentsOf(exchange, method, body))
}

/** Returns the JSON form of the arguments, from the body or from the query string. */
function argumentsOf({ request, limits }: Exchange, method: ApiMethod, body: string): Json | undefined {
  const query = queryOf(request.url)
  if (body.trim() === "") {
    if (query.size === 0) return undefined
    const entries = Array.from(query, ([name, text]) => [
      name,
      argumentOf(method, name, text, limits.depthMax),
    ])
    return Object.fromEntries(entries)
  }
  if (query.size > 0)
    throw new Refusal("InvalidRequest", "Give the arguments in the body or in the query string, not in both.")
  checkDepth(body, limits.depthMax)
  try {
    return parseJson(body)
  } catch (cause) {
    if (!(cause instanceof InvalidJson)) throw cause
    const names = (method.parameters ?? []).map(({ name }) => `"${name}": …`)
    throw new Refusal(
      "InvalidRequest",
      `The body ${cause.problem}. Send JSON of the form {${names.join(", ")}}.`,
    )
  }
}

function argumentOf(method: ApiMethod, name: string, text: string, depthMax: number): Json {
  const parameter = method.parameters?.find((one) => one.name === name)
  if (parameter === undefined && method.parameters !== undefined) return text // refused with the known names
  if (parameter?.schema["type"] !== "string") checkDepth(text, depthMax)
  try {
    return jsonFromText(parameter, text)
  } catch (cause) {
    throw cause instanceof InvalidJson
      ? new InvalidJson({ target: method.target, path: name }, cause.problem)
      : cause
  }
}
