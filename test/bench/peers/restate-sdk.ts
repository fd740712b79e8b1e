import { createServer, type Http2ServerRequest, type Http2ServerResponse } from "node:http2"
import type { AddressInfo } from "node:net"
import { pathToFileURL } from "node:url"

/**
 * The part of the SDK that is used here. The SDK is installed with the server, not as a workspace dependency.
 */
interface Sdk {
  object(definition: Definition): object
  service(definition: Definition): object
  readonly TerminalError: new (message: string) => Error
  createEndpointHandler(options: {
    readonly services: ReadonlyArray<object>
  }): (request: Http2ServerRequest, response: Http2ServerResponse) => void
  readonly handlers: { readonly object: { shared(handler: Handler): Handler } }
  readonly serde: { readonly json: object }
}

interface Definition {
  readonly name: string
  readonly handlers: Readonly<Record<string, Handler>>
}

type Handler = (context: Context, input: never) => Promise<unknown>

export interface Context {
  get<Value = number>(name: string): Promise<Value | null>
  set(name: string, value: unknown): void
  objectClient(definition: object, key: string): { add(amount: number): Promise<number> }
  run(name: string, effect: () => Promise<number>): Promise<number>
  genericSend(call: {
    readonly service: string
    readonly method: string
    readonly key: string
    readonly parameter: unknown
    readonly inputSerde: object
    readonly delay?: number
  }): void
}

const [, , path = ""] = process.argv
process.env["RESTATE_LOGGING"] ??= "ERROR" // silences warnings about unsigned requests

/** The SDK, from the path in this process's first argument. */
export const restate = (await import(pathToFileURL(path).href)) as Sdk // per the SDK's documentation

/** Adds to the number of a virtual object, and returns the sum. */
export async function add(context: Context, amount: number): Promise<number> {
  const value = ((await context.get("value")) ?? 0) + amount
  context.set("value", value)
  return value
}

/** Serves virtual objects and services, and prints the port. */
export async function serve(services: ReadonlyArray<object>): Promise<void> {
  const server = createServer(restate.createEndpointHandler({ services }))
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve))
  const { port } = server.address() as AddressInfo // a TCP server
  process.stdout.write(`${port}\n`)
}
