import type { Caller } from "./caller.ts"
import type { GatewayLimits } from "./options.ts"
import type { User } from "./users.ts"

/** A request, and the limits within which it is read. */
export interface Incoming {
  readonly request: Request
  readonly limits: GatewayLimits
}

/** The permission to serve a request. */
export interface Grant {
  readonly caller: Caller
  readonly user?: User | undefined
  /** Whether the request is from a user or a webhook, who are trusted less than the holder of a token. */
  readonly isPublic: boolean
}

/** An admitted request. A route updates the last three fields, which describe a failure. */
export interface Exchange extends Incoming, Grant {
  /** The path under which the gateway is mounted, or `""`. */
  readonly basePath: string
  /** The class or method, once it is known to exist. */
  target: string | undefined
  /** `"unknown"` once a command has been passed to the client. */
  worstEffect: "no" | "unknown"
  /** The session token after a failed call, because a command that throws may keep its changes. */
  session: string
}

/** Returns 200 with JSON text, or 204 without. Plain header objects take the Node server's fast path. */
export function jsonResponse(text: string | undefined, session = ""): Response {
  const headers: Record<string, string> = { "cache-control": "no-store" }
  if (text !== undefined) headers["content-type"] = "application/json"
  if (session !== "") headers["lockstep-session"] = session
  return new Response(text ?? null, { status: text === undefined ? 204 : 200, headers })
}
