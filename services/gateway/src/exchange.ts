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
