import { hash } from "node:crypto"
import { LockstepError } from "lockstep"
import {
  type ApiMethod,
  type CallOptions,
  type DynamicClient,
  InvalidSession,
  stringifyJson,
  toJson,
} from "lockstep/dynamic"
import { callOptionsOf } from "./call-headers.ts"
import { type Exchange, jsonResponse } from "./exchange.ts"
import type { TargetOf } from "./options.ts"
import { checkMethod, Refusal } from "./problem.ts"
import { answerStart } from "./runs.ts"
import { methodOf } from "./target.ts"

/** Calls a method, or starts a run of a workflow. The call goes on if the HTTP caller disconnects. */
export async function answerCall(
  exchange: Exchange,
  client: DynamicClient,
  target: TargetOf<"call">,
): Promise<Response> {
  const { request, caller } = exchange
  const method = await methodOf(client, target)
  const isCommand = method.kind === "command"
  exchange.target = method.target
  if (isCommand)
    checkMethod(request, "POST", method.workflow ? "The method is a workflow. " : "The method is a command. ")
  else checkMethod(request, "GET, POST")
  const options = optionsOf(exchange, method)
  const args = await target.args()
  caller.beginCall()
  try {
    if (isCommand) exchange.worstEffect = "unknown"
    const { result, session } = await client.call(target.class, target.key, method.name, args, options)
    if (method.workflow !== undefined) return await answerStart(exchange, client.run(String(result)), session)
    return jsonResponse(result === undefined ? undefined : stringifyJson(toJson(result)), session)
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

/** The replicas know only the caller, so they cannot keep the idempotency keys of its public requests apart. */
function optionsOf({ request, user, isPublic }: Exchange, method: ApiMethod): CallOptions {
  const options = callOptionsOf(request.headers, method)
  const { idempotencyKey } = options
  if (!isPublic || idempotencyKey === undefined) return options
  if (user !== undefined)
    return {
      ...options,
      idempotencyKey: hash("sha256", JSON.stringify([user.name, idempotencyKey]), "base64url"),
    }
  // A forged webhook could use up the sender's key, and a repetition with a new signature would conflict with it.
  if (method.request !== undefined) return { ...options, idempotencyKey: undefined }
  throw new Refusal(
    "InvalidRequest",
    "The header Idempotency-Key needs a user, or visitors would get each other's results. Nothing was executed. Let authorize return user, which may be the id of an anonymous session.",
  )
}
