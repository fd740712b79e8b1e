import { type Api, type ApiMethod, type DynamicClient, parseRunId, UnknownTarget } from "lockstep/dynamic"
import { readArguments } from "./arguments.ts"
import type { Incoming } from "./exchange.ts"
import { KEY_LENGTH_MAX } from "./keys.ts"
import type { GatewayTarget, TargetOf } from "./options.ts"
import { Refusal, unknownRunRefusal } from "./problem.ts"
import { checkQueryNames, queryOf } from "./query.ts"
import { segmentsOf } from "./url.ts"

/** Reads a request's target, or throws a Refusal. `path` is percent-encoded, and lacks the base path. */
export type TargetParser = (
  incoming: Incoming,
  path: string,
  client: DynamicClient,
) => GatewayTarget | Promise<GatewayTarget>

/** Returns undefined if the path names no target. */
export function parserOf(path: string): TargetParser | undefined {
  if (/^\/actors(?:\/|$)/.test(path)) return parseActorsPath
  if (/^\/runs(?:\/|$)/.test(path)) return parseRunsPath
  if (/^\/events(?:\/|$)/.test(path)) return parseEventsPath
  return path === "/openapi.json" ? () => ({ kind: "openapi" }) : undefined
}

/**
 * Reads `/actors/{class}/{key}/{method}` and `/actors/{class}`. A class's name may span several segments, but a
 * key is always one. If a path is both a call and a listing, it is the call.
 */
const parseActorsPath: TargetParser = (incoming, path, client) => {
  const segments = segmentsOf(path.slice("/actors/".length))
  const [key = "", method = ""] = segments.slice(-2)
  const type = segments.length === 3 ? (segments[0] ?? "") : segments.slice(0, -2).join("/")
  let args: Promise<ReadonlyArray<unknown>> | undefined
  const read = (): Promise<ReadonlyArray<unknown>> => {
    const found = methodOf(client, call)
    return found instanceof Promise
      ? found.then((one) => readArguments(incoming, one))
      : readArguments(incoming, found)
  }
  const call: TargetOf<"call"> = { kind: "call", class: type, key, method, args: () => (args ??= read()) }
  if (findMethod(client.api, call) !== undefined) return call
  const whole = segments.join("/").replace(/\/$/, "")
  if (whole === "") throw new Refusal("NotFound", "The path names no class. /openapi.json lists the routes.")
  const listing = (): GatewayTarget => ({
    kind: "keys",
    class: whole,
    prefix: queryOf(incoming.request.url).get("prefix") ?? "",
  })
  return type === "" ? listing() : client.classOf(whole).then(listing, () => call)
}

export const parseEventsPath: TargetParser = ({ request }, path) => {
  const query = queryOf(request.url)
  checkQueryNames(query, ["key", "after"])
  const key = query.get("key")
  if (key !== undefined && (key === "" || key.length > KEY_LENGTH_MAX))
    throw new Refusal("InvalidRequest", `key must have 1 to ${KEY_LENGTH_MAX} characters.`)
  return { kind: "events", class: segmentsOf(path.slice("/events/".length)).join("/"), key }
}

/** An id names its actor, and the replicas find the run only at that actor. */
const parseRunsPath: TargetParser = (_, path) => {
  const [id = "", ...rest] = segmentsOf(path.slice("/runs/".length).replace(/\/$/, ""))
  const isCancel = rest.length === 1 && rest[0] === "cancel"
  if (id === "" || (rest.length > 0 && !isCancel))
    throw new Refusal("NotFound", "A run's paths are /runs/{id} and /runs/{id}/cancel.")
  const actor = parseRunId(id)
  if (actor === undefined) throw unknownRunRefusal(id)
  return { kind: "run", class: actor.type, key: actor.key, id, action: isCancel ? "cancel" : "status" }
}

/** Returns a call's method. Rejects if there is none. */
export function methodOf(client: DynamicClient, target: TargetOf<"call">): ApiMethod | Promise<ApiMethod> {
  return findMethod(client.api, target) ?? lookUp(client, target)
}

/** Finds a method that is missing from the description. It may have been deployed a moment ago. */
async function lookUp(
  client: DynamicClient,
  { class: type, key, method }: TargetOf<"call">,
): Promise<ApiMethod> {
  try {
    return await client.methodOf(type, method)
  } catch (cause) {
    const names = client.api.classes.map(({ name }) => name)
    const meant = names.findLast((name) => `${type}/${key}/`.startsWith(`${name}/`))
    if (!(cause instanceof UnknownTarget) || meant === undefined || names.includes(type)) throw cause
    throw new Refusal(
      "NotFound",
      `A call's path is /actors/${meant}/{key}/{method}. In a key, write "/" as %2F. Write the keys "." and ".." as "=." and "=..".`,
    )
  }
}

/** The methods of each description, by the names of their class and their own. */
const indexes = new WeakMap<Api, ReadonlyMap<string, ReadonlyMap<string, ApiMethod>>>()

function findMethod(api: Api, target: TargetOf<"call">): ApiMethod | undefined {
  let index = indexes.get(api)
  if (index === undefined) {
    index = new Map(
      api.classes.map(({ name, methods }) => [name, new Map(methods.map((one) => [one.name, one]))]),
    )
    indexes.set(api, index)
  }
  return index.get(target.class)?.get(target.method)
}
