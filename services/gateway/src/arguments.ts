import type { HttpRequestOptions } from "lockstep"
import {
  type ApiMethod,
  argumentsFromJson,
  InvalidJson,
  type Json,
  type JsonSchema,
  parseJson,
} from "lockstep/dynamic"
import { checkDepth, readBody, readWholeBody } from "./body.ts"
import type { Incoming } from "./exchange.ts"
import { Refusal } from "./problem.ts"
import { isJson, isUntyped, queryFormOf } from "./query-form.ts"
import { queryListsOf } from "./query.ts"

/** Reads and checks the arguments of a call. */
export async function readArguments(exchange: Incoming, method: ApiMethod): Promise<Array<unknown>> {
  if (method.request !== undefined) return [await readRequest(exchange, method.request)]
  const { request, limits } = exchange
  const body = request.method === "POST" ? await readBody(request, limits.bodyBytesMax) : ""
  const args = await argumentsFromJson(method, argumentsOf(exchange, method, body))
  const unchecked = uncheckedParameterOf(method, args.length)
  if (unchecked === undefined) return args
  throw new Refusal(
    "InvalidRequest",
    `${method.target} cannot be called over HTTP, because nothing checks its parameter ${unchecked}. Nothing was executed. Give the method schemas in args; z.any() accepts every value.`,
  )
}

/**
 * Returns the name of a parameter that nothing would check among the first `argumentCount`. An object from HTTP may lack a
 * field that its TypeScript type promises, and the method would compute with `undefined`.
 */
export function uncheckedParameterOf(
  { parameters, transforms }: ApiMethod,
  argumentCount = parameters.findLastIndex(({ isOptional }) => !isOptional) + 1,
): string | undefined {
  if (transforms !== undefined) return undefined // the method has `args`
  return parameters.slice(0, argumentCount).find(({ schema }) => !isWholeType(schema))?.name
}

/** Whether the type that the compiler has recorded says all about a value. A value class's `decode` checks its data. */
function isWholeType(schema: JsonSchema): boolean {
  const { type, required, anyOf } = schema
  // An object stands for a tagged value, and a union for the subclasses of a value class.
  return WHOLE_TYPES.has(Array.isArray(required) ? required[0] : type) || anyOf !== undefined
}

const WHOLE_TYPES: ReadonlySet<unknown> = new Set([
  "string",
  "number",
  "boolean",
  "$bigint",
  "$date",
  "$bytes",
  "$value",
])

/** Returns the fields of an `HttpRequest`. The query string is left to `authorize`, because it may hold a secret. */
async function readRequest(
  { request, limits }: Incoming,
  options: Required<HttpRequestOptions>,
): Promise<object> {
  const headers = options.headers
    .map((name) => [name, request.headers.get(name)])
    .filter(([, text]) => text !== null)
  return { body: await readWholeBody(request, options.body, limits), headers: Object.fromEntries(headers) }
}

/** Returns the JSON form of the arguments, from the body or from the query string. */
function argumentsOf({ request, limits }: Incoming, method: ApiMethod, body: string): Json {
  const query = queryListsOf(request.url)
  if (body.trim() === "") {
    const entries = Array.from(query, ([name, texts]) => [
      name,
      argumentOf({ request, limits }, method, name, texts),
    ])
    // A POST that has lost its body must not pass for one with null or an empty array.
    for (const parameter of request.method === "POST" ? [] : method.parameters) {
      const omitted = query.has(parameter.name) ? undefined : queryFormOf(parameter).omitted
      if (omitted !== undefined) entries.push([parameter.name, omitted])
    }
    return Object.fromEntries(entries)
  }
  if (query.size > 0)
    throw new Refusal("InvalidRequest", "Give the arguments in the body or in the query string, not in both.")
  checkDepth(body, limits.depthMax)
  try {
    return parseJson(body)
  } catch (cause) {
    if (!(cause instanceof InvalidJson)) throw cause
    const names = method.parameters.map(({ name }) => `"${name}": …`)
    throw new Refusal(
      "InvalidRequest",
      `The body ${cause.problem}. Send JSON of the form {${names.join(", ")}}.`,
    )
  }
}

function argumentOf(
  { request, limits }: Incoming,
  method: ApiMethod,
  name: string,
  texts: ReadonlyArray<string>,
): Json {
  const parameter = method.parameters.find((one) => one.name === name)
  if (parameter === undefined) return null // refused with the known names
  const [text = ""] = texts
  // A POST refuses broken JSON, which a command would otherwise store as a string.
  if (request.method !== "POST" && texts.length === 1 && isUntyped(parameter) && !isJson(text)) return text
  try {
    return queryFormOf(parameter).read(texts, limits.depthMax)
  } catch (cause) {
    throw cause instanceof InvalidJson
      ? new InvalidJson({ target: method.target, path: name }, cause.problem)
      : cause
  }
}
