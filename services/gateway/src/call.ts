import { LockstepError } from "lockstep"
import {
  type ApiMethod,
  argumentsFromJson,
  type DynamicClient,
  InvalidJson,
  InvalidSession,
  type Json,
  jsonFromText,
  parseJson,
  toJson,
} from "lockstep/dynamic"
import { checkDepth, readBody } from "./body.ts"
import { callOptionsOf } from "./call-headers.ts"
import { type Exchange, jsonResponse } from "./exchange.ts"
import { checkMethod, Refusal } from "./problem.ts"
import { startedResponse } from "./runs.ts"
import { queryOf } from "./url.ts"

interface Callee {
  readonly type: string
  readonly key: string
  readonly method: ApiMethod
}

/** Calls a method, or starts a run of a workflow. The call goes on if the HTTP caller disconnects. */
export async function answerCall(
  exchange: Exchange,
  client: DynamicClient,
  { type, key, method }: Callee,
): Promise<Response> {
  const { request, caller, limits } = exchange
  const isCommand = method.kind === "command"
  exchange.target = method.target
  if (isCommand)
    checkMethod(request, "POST", method.workflow ? "The method is a workflow. " : "The method is a command. ")
  else checkMethod(request, "GET, POST")
  const options = callOptionsOf(request.headers, method)
  const body = request.method === "POST" ? await readBody(request, limits.bodyBytesMax) : ""
  const args = await argumentsFromJson(method, argumentsOf(exchange, method, body))
  caller.beginCall()
  try {
    if (isCommand) exchange.worstEffect = "unknown"
    const { result, session } = await client.call(type, key, method.name, args, options)
    if (method.workflow !== undefined) return startedResponse(String(result), exchange.basePath, session)
    return jsonResponse(result === undefined ? undefined : JSON.stringify(toJson(result)), session)
  } catch (cause) {
    if (cause instanceof LockstepError) exchange.session = client.sessionAfter(cause) ?? ""
    if (!(cause instanceof InvalidSession)) throw cause
    throw new Refusal(
      "UnknownSession",
      "Send the header Lockstep-Session of a response unchanged, or omit it.",
    )
  } finally {
    caller.endCall()
  }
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
