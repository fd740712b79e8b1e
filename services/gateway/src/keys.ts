import { InvalidArgument } from "lockstep"
import type { DynamicClient } from "lockstep/dynamic"
import { type Exchange, jsonResponse } from "./exchange.ts"
import type { TargetOf } from "./options.ts"
import { checkMethod, quote, Refusal } from "./problem.ts"
import { checkQueryNames, queryOf } from "./query.ts"

export const PAGE_KEYS_MAX = 1000
export const KEY_LENGTH_MAX = 256

/** Lists one page of a class's keys. */
export async function answerKeys(
  exchange: Exchange,
  client: DynamicClient,
  target: TargetOf<"keys">,
): Promise<Response> {
  const { name: type } = await client.classOf(target.class)
  const { request, caller } = exchange
  exchange.target = type
  checkMethod(request, "GET", "The path lists a class's keys; a call's path ends with /{key}/{method}. ")
  const query = queryOf(request.url)
  checkQueryNames(query, ["limit", "cursor", "prefix"])
  const [cursor, limit] = [query.get("cursor") || undefined, limitOf(query.get("limit"))]
  caller.beginCall()
  try {
    return jsonResponse(JSON.stringify(await client.keys(type, { cursor, prefix: target.prefix, limit })))
  } catch (cause) {
    if (cursor === undefined || !(cause instanceof InvalidArgument)) throw cause
    throw new Refusal("UnknownCursor", "Pass the cursor of the previous page unchanged, or omit it.")
  } finally {
    caller.endCall()
  }
}

function limitOf(text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  if (/^[1-9]\d*$/.test(text) && Number(text) <= PAGE_KEYS_MAX) return Number(text)
  throw new Refusal(
    "InvalidRequest",
    `limit must be an integer from 1 to ${PAGE_KEYS_MAX}; got ${quote(text)}.`,
  )
}
