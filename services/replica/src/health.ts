import { type AddressInfo, isIPv6 } from "node:net"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type { Host } from "lockstep"

// An import would evaluate every export, and so load the whole of `fetch` at each start.
const { createServer } = process.getBuiltinModule("node:http")

/** What the health endpoints read. */
export interface HealthSource extends Pick<Host, "live" | "caughtUp" | "logs"> {
  report(): object
}

/**
 * Serves the health endpoints over HTTP until the enclosing Effect scope closes, and returns the server's
 * URL.
 *
 * - `/live`: 200 while the replica runs or waits for its groups, 503 after the replica has halted.
 * - `/ready`: 200 once the replica has caught up in all its groups, unless the log of any partition is full.
 * - `/status`: each partition's log positions, counters, log hash and primary (if any).
 */
export function serveHealth(
  replica: HealthSource,
  { host, port }: { readonly host: string; readonly port: number },
): Effect.Effect<string, Error, Scope.Scope> {
  const server = createServer((request, response) => {
    const isReady = replica.live && replica.caughtUp && !replica.logs.some(({ isFull }) => isFull)
    const ok = request.url === "/ready" ? isReady : replica.live
    const known = ["/live", "/ready", "/status"].includes(request.url ?? "")
    response.writeHead(known ? (ok ? 200 : 503) : 404, { "content-type": "application/json" })
    response.end(
      JSON.stringify(known ? replica.report() : { error: "Unknown path. Use /live, /ready or /status." }),
    )
  })
  const listen = Effect.callback<string, Error>((resume) => {
    server.once("error", (error) =>
      resume(
        Effect.fail(new Error(`The health server cannot listen on ${host}, port ${port}: ${error.message}`)),
      ),
    )
    server.listen(port, host, () => {
      const { port: bound } = server.address() as AddressInfo // a TCP server
      resume(Effect.succeed(`http://${isIPv6(host) ? `[${host}]` : host}:${bound}`))
    })
  })
  const close = Effect.sync(() => {
    server.closeAllConnections()
    server.close()
  })
  return Effect.acquireRelease(listen, () => close)
}
