import { LockstepError } from "lockstep"
import { type ApiMethod, type DynamicClient, InvalidSession, toJson } from "lockstep/dynamic"
import { readArguments } from "./arguments.ts"
import { callOptionsOf } from "./call-headers.ts"
import { type Exchange, jsonResponse } from "./exchange.ts"
import { checkMethod, Refusal } from "./problem.ts"
import { startedResponse } from "./runs.ts"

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
  const { request, caller } = exchange
  const isCommand = method.kind === "command"
  exchange.target = method.target
  if (isCommand)
    checkMethod(request, "POST", method.workflow ? "The method is a workflow. " : "The method is a command. ")
  else checkMethod(request, "GET, POST")
  const options = callOptionsOf(request.headers, method)
  const args = await readArguments(exchange, method)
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
