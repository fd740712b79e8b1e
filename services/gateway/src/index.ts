/** The HTTP gateway: calls actors from any language, with JSON, server-sent events and OpenAPI. */
export { createGateway } from "./gateway.ts"
export type {
  Authorization,
  FailedRequest,
  Gateway,
  GatewayCaller,
  GatewayLimits,
  GatewayOptions,
  GatewayServer,
  GatewayTarget,
  ServeOptions,
} from "./options.ts"
export { serveGateway } from "./server.ts"
export { createToken, hashToken } from "./token.ts"
