import { randomUUID } from "node:crypto"
import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { getRequestListener } from "@hono/node-server"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import { type ConsoleOptions, Sources } from "./sources.ts"
import { createRoutes } from "./routes.ts"
import { answerUnderSecret } from "./secret-path.ts"

/** Serves the console on loopback. It shows state, so its URL contains a secret. */
export async function serveConsole(
  options: ConsoleOptions,
): Promise<AsyncDisposable & { readonly url: string }> {
  const sources = new Sources(options)
  const [routes, { secret = randomUUID() }] = [createRoutes(sources), options]
  const listener = getRequestListener(
    (request, { incoming: { socket } }) => answerUnderSecret(routes.fetch, { request, socket, secret }),
    { overrideGlobalObjects: false },
  )
  const server = createServer((request, response) => void listener(request, response))
  await once(server.listen(options.port, "127.0.0.1"), "listening").catch((cause: unknown) => {
    throw new Failure(
      "failed",
      `cannot serve the console: ${errorMessageOf(cause)}`,
      "choose another port with --page-port",
    )
  })
  const address = server.address() as AddressInfo // a TCP server
  return {
    url: `http://127.0.0.1:${address.port}/${secret}/`,
    [Symbol.asyncDispose]: () => {
      server.close().closeAllConnections()
      return sources[Symbol.asyncDispose]()
    },
  }
}
