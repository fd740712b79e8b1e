export type { LogSettingsReconcileOptions } from "./group/adjust.ts"
export * from "./log/append.ts"
export * from "./connection/request-sender.ts"
export * from "./connection/connection.ts"
export { type ServerLogCopyState, readServerLogCopyStates } from "./log/copies.ts"
export * from "./dev-server/kill-on-parent-exit.ts"
export { readEnvelopes } from "./log/envelopes.ts"
export { recordFirstReplicaStart } from "./group/first-start.ts"
export * from "./group/group.ts"
export * from "./auth/key.ts"
export * from "./group/membership.ts"
export * from "./group/rate-limits.ts"
export * from "./group/schema.ts"
export * from "./group/seed.ts"
export { findFreePorts } from "./dev-server/free-ports.ts"
export * from "./dev-server/server.ts"
export * from "./group/settings.ts"
export {
  checkSigningKey,
  logIdentityOf,
  messageSignerForLog,
  parseLogIdentity,
  signatureVerifierForLog,
} from "./auth/signed-log.ts"
export * from "./dev-server/sites.ts"
export { TcpRelay } from "./dev-server/tcp-relay.ts"
export * from "./log/tail.ts"
export { streamName } from "./log/subjects.ts"
export { readLogSize, readStreamInfo, readStreamState, truncateLog } from "./log/stream.ts"
export { isSupportedServerVersion, SERVER_VERSION_MIN } from "./dev-server/server-version.mjs"
