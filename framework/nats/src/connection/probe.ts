import { setImmediate } from "node:timers/promises"
import { PermissionViolationError, RequestError } from "@nats-io/transport-node"
import type { Connection } from "./connection.ts"

/** Sends an empty request, and returns whether the server has denied it, has found no subscriber, or has passed it on. */
export function probeSubject({ nats }: Connection, subject: string): Promise<"denied" | "unheard" | "sent"> {
  const refusal = nats.request(subject).then(
    () => "sent" as const,
    (cause: unknown) => {
      if (isDenial(cause)) return "denied"
      return cause instanceof RequestError && cause.isNoResponders() ? "unheard" : "sent"
    },
  )
  // The server reports either refusal before it answers the flush.
  const passed = nats.flush().then(() => setImmediate("sent" as const))
  return Promise.race([refusal, passed.catch(() => refusal)])
}

export function isDenial(cause: unknown): boolean {
  return cause instanceof Error && [cause, cause.cause].some((one) => one instanceof PermissionViolationError)
}
