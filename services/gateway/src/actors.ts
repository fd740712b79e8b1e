import { type Api, type ApiMethod, type DynamicClient, UnknownTarget } from "lockstep/dynamic"
import { answerCall } from "./call.ts"
import type { Exchange } from "./exchange.ts"
import { answerKeys } from "./keys.ts"
import { Refusal } from "./problem.ts"
import { segmentsOf } from "./url.ts"

/**
 * Answers `/actors/{class}/{key}/{method}` and `/actors/{class}`. A class's name may span several segments, but a
 * key is always one. If a path is both a call and a listing, it is the call.
 */
export function answerActors(exchange: Exchange, client: DynamicClient): Promise<Response> {
  const segments = segmentsOf(exchange.path.slice("/actors/".length))
  const [key = "", name = ""] = segments.slice(-2)
  const type = segments.length === 3 ? (segments[0] ?? "") : segments.slice(0, -2).join("/")
  const method = indexOf(client.api).get(type)?.get(name)
  if (method !== undefined) return answerCall(exchange, client, { type, key, method })
  return answerUnlisted(exchange, client, segments)
}

/** Handles a listing, and a method that is missing from the description. The client may yet find that method. */
async function answerUnlisted(
  exchange: Exchange,
  client: DynamicClient,
  segments: ReadonlyArray<string>,
): Promise<Response> {
  const [whole, type] = [segments.join("/").replace(/\/$/, ""), segments.slice(0, -2).join("/")]
  const [key = "", name = ""] = segments.slice(-2)
  if (whole === "") throw new Refusal("NotFound", "The path names no class. /openapi.json lists the routes.")
  if (indexOf(client.api).has(whole)) return answerKeys(exchange, client, whole)
  try {
    if (type === "") return await answerKeys(exchange, client, (await client.classOf(whole)).name)
    return await answerCall(exchange, client, { type, key, method: await client.methodOf(type, name) })
  } catch (cause) {
    const index = indexOf(client.api)
    if (!(cause instanceof UnknownTarget) || index.has(type)) throw cause
    if (index.has(whole)) return answerKeys(exchange, client, whole)
    const known = [...index.keys()].findLast((one) => whole.startsWith(`${one}/`))
    if (known === undefined) throw cause
    throw new Refusal(
      "NotFound",
      `A call's path is /actors/${known}/{key}/{method}. In a key, write "/" as %2F. Write the keys "." and ".." as "=." and "=..".`,
    )
  }
}

type MethodIndex = ReadonlyMap<string, ReadonlyMap<string, ApiMethod>>

const indexes = new WeakMap<Api, MethodIndex>()

/** Returns the methods by the names of their class and their own. */
function indexOf(api: Api): MethodIndex {
  let index = indexes.get(api)
  if (index === undefined) {
    index = new Map(
      api.classes.map(({ name, methods }) => [name, new Map(methods.map((one) => [one.name, one]))]),
    )
    indexes.set(api, index)
  }
  return index
}
