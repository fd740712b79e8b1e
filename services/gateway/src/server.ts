import { once } from "node:events"
import { createServer as createHttpServer } from "node:http"
import { type AddressInfo } from "node:net"
import { getRequestListener } from "@hono/node-server"
import { createGateway } from "./gateway.ts"
import type { GatewayServer, ServeOptions } from "./options.ts"

/** Serves the gateway on a port. */
export async function serveGateway(options: ServeOptions): Promise<GatewayServer> {
  const gateway = createGateway(options)
  const server = createHttpServer(getRequestListener(gateway.fetch))
  await once(server.listen(options.port ?? 8080, options.host ?? "127.0.0.1"), "listening")
  const { port } = server.address() as AddressInfo // a TCP server
  const close = async (): Promise<void> => {
    server.close()
    await gateway.close()
    server.closeAllConnections()
  }
  return { url: `http://127.0.0.1:${port}`, port, close, [Symbol.asyncDispose]: close }
}
