/** The HTTP gateway: calls actors from any language, with JSON, server-sent events and OpenAPI. */
export { createGateway } from "./gateway.ts"
export type {
  FailedRequest,
  Gateway,
  GatewayCaller,
  GatewayLimits,
  GatewayOptions,
  GatewayServer,
  ServeOptions,
} from "./options.ts"
export { serveGateway } from "./server.ts"
export { createToken, hashToken } from "./token.ts"
