import type { Caller } from "./caller.ts"
import type { GatewayLimits } from "./options.ts"

/** An admitted request. A route updates the last three fields, which describe a failure. */
export interface Exchange {
  readonly request: Request
  /** The percent-encoded path, without the base path. */
  readonly path: string
  /** The path under which the gateway is mounted, or `""`. */
  readonly basePath: string
  readonly caller: Caller
  readonly limits: GatewayLimits
  /** The class or method, once it is known to exist. */
  target: string | undefined
  /** `"unknown"` once a command has been passed to the client. */
  worstEffect: "no" | "unknown"
  /** The session token after a failed call, because a command that throws may keep its changes. */
  session: string
}

const JSON_HEADERS = { "content-type": "application/json", "cache-control": "no-store" }
const EMPTY_HEADERS = { "cache-control": "no-store" }

/** Returns 200 with JSON text, or 204 without. Plain header objects take the Node server's fast path. */
export function jsonResponse(text: string | undefined, session = ""): Response {
  const common = text === undefined ? EMPTY_HEADERS : JSON_HEADERS
  const headers = session === "" ? common : { ...common, "lockstep-session": session }
  return new Response(text ?? null, { status: text === undefined ? 204 : 200, headers })
}
