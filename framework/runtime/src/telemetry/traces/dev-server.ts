import { randomBytes } from "node:crypto"
import { digest, GroupName } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import { RateLimiter } from "../../timing/rate-limiter.ts"

/**
 * @internal The name of the nats-server of `lockstep dev`. Its clients and replicas trace every call. A default group
 * other than `main` follows after a colon.
 */
export const DEV_SERVER_NAME = "lockstep-dev-server"

export function isDevServer({ server }: Pick<Connection, "server">): boolean {
  return server?.split(":")[0] === DEV_SERVER_NAME
}

/** @internal Under `lockstep dev`, `main` stands for the project's default group, so that a client need not name that. */
export function resolveDefaultGroup(connection: Pick<Connection, "server">, group: GroupName): GroupName {
  const own = group === "main" && isDevServer(connection) ? connection.server?.split(":")[1] : undefined
  return own === undefined ? group : GroupName(own)
}

const TRACES_PER_SECOND = 100
const TRACES_BURST = 1000
let budget: RateLimiter | undefined

/**
 * Returns the traceparent of a new trace for an untraced call to `lockstep dev`, or undefined under load. The
 * client chooses it, because replicas store it in the call's messages and must all store the same.
 */
export function newDevTraceparent(): string | undefined {
  budget ??= new RateLimiter(TRACES_PER_SECOND, performance.now(), TRACES_BURST)
  return budget.take() ? traceparentFrom(randomBytes(24).toString("hex")) : undefined
}

/**
 * Returns a traceparent for an execution that has arrived without one, the same on every replica. It is never
 * stored, so the execution's messages are not part of the trace.
 */
export function derivedTraceparent(executionId: string): string {
  return traceparentFrom(digest(executionId))
}

function traceparentFrom(hex: string): string {
  return `00-${hex.slice(0, 32)}-${hex.slice(32, 48)}-01`
}
