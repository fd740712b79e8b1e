import { createServer, type Http2ServerRequest, type Http2ServerResponse } from "node:http2"
import type { AddressInfo } from "node:net"
import { pathToFileURL } from "node:url"

/**
 * The part of the SDK that is used here. The SDK is installed with the server, not as a workspace dependency.
 */
interface Sdk {
  object(definition: { readonly name: string; readonly handlers: Readonly<Record<string, Handler>> }): object
  createEndpointHandler(options: {
    readonly services: ReadonlyArray<object>
  }): (request: Http2ServerRequest, response: Http2ServerResponse) => void
}

type Handler = (context: Context, amount: number) => Promise<number>

interface Context {
  get(name: string): Promise<number | null>
  set(name: string, value: number): void
}

/** The Restate service: one virtual object with a number per key. */
const [, , sdk = ""] = process.argv
process.env["RESTATE_LOGGING"] ??= "ERROR" // silences warnings about unsigned requests
const restate = (await import(pathToFileURL(sdk).href)) as Sdk // per the SDK's documentation
const counter = restate.object({
  name: "Counter",
  handlers: {
    async add(context, amount) {
      const value = ((await context.get("value")) ?? 0) + amount
      context.set("value", value)
      return value
    },
  },
})
const server = createServer(restate.createEndpointHandler({ services: [counter] }))
await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve))
const { port } = server.address() as AddressInfo // a TCP server
process.stdout.write(`${port}\n`)
