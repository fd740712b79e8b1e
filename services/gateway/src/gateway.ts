import type { Gateway, GatewayOptions } from "./options.ts"

/** Returns the gateway as a fetch handler. Connects in the background. */
export function createGateway(_options: GatewayOptions): Gateway {
  const close = (): Promise<void> => Promise.resolve()
  return { fetch: async () => new Response(null, { status: 501 }), close, [Symbol.asyncDispose]: close }
}
