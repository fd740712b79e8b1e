export { deriveKeyFileText, generateKeyFileText, inboxPrefixOf, type NatsKey, parseKey } from "./auth/key.ts"
export {
  checkSigningKey,
  logIdentityOf,
  messageSignerForLog,
  parseLogIdentity,
  signatureVerifierForLog,
} from "./auth/signed-log.ts"
export {
  checkJetStream,
  type Connection,
  type ConnectionOptions,
  LogUnavailable,
  openConnection,
  ServerTooOld,
} from "./connection/connection.ts"
export { openRequestSender, type RequestSender } from "./connection/request-sender.ts"
export {
  isSupportedServerVersion,
  isUsableServerVersion,
  SERVER_VERSION_MIN,
} from "./connection/supported-version.mjs"
export { DEVELOPMENT_SERVER_NAME } from "./dev-server/development.ts"
export { findFreePorts } from "./dev-server/free-ports.ts"
export { killOnParentExit } from "./dev-server/kill-on-parent-exit.ts"
export {
  type Cluster,
  findServerBinary,
  NatsServerMissing,
  type Server,
  startCluster,
  startServer,
} from "./dev-server/server.ts"
export { type SiteCluster, startSiteCluster } from "./dev-server/sites.ts"
export { TcpRelay } from "./dev-server/tcp-relay.ts"
export { readBackupTime, writeBackupTime } from "./group/backup-record.ts"
export { readHostedClasses, recordHostedClasses } from "./group/class-record.ts"
export { probeSubject } from "./connection/probe.ts"
export { LOCKSTEP_VERSION } from "./group/lockstep-version.ts"
export { recordReplicaStart } from "./group/first-start.ts"
export {
  createGroup,
  describeGroup,
  foundersOf,
  type GroupDescriptor,
  type GroupPlacement,
  placedVotersOf,
  recordPlacement,
  rosterSizeOf,
  tagsObstacleOf,
  GroupMismatch,
  type GroupPurpose,
  IncompleteGroup,
  isDevelopmentGroup,
  listGroups,
  purposeFromMetadata,
  recordsReplicaStarts,
  UnknownGroup,
  extendGroup,
  type GroupSplits,
  ancestryOf,
  logSemanticsOf,
  isChildLogOf,
} from "./group/group.ts"
export {
  createChildLog,
  fitSplitLogs,
  planSplitLogs,
  readGroupLogs,
  readPartitionCount,
  recordPartitions,
} from "./group/split.ts"
export {
  appendRosterChange,
  type LogRef,
  readCurrentRosterFromLog,
  proposeRoster,
  readRosterFromStreamMetadata,
  writeRosterToStreamMetadata,
} from "./group/membership.ts"
export { readRateLimitsFromStreamMetadata, writeRateLimitsToStreamMetadata } from "./group/rate-limits.ts"
export { appendSchemaUpgrade, readAttestations, readSchemaUpgradesFromLog } from "./group/schema.ts"
export {
  appendToSeed,
  createSeedStream,
  deleteStream,
  type LogOrigin,
  originFromMetadata,
  purgeSeeds,
  readSeed,
  readSeedStart,
  REPLACING_LOG_PREFIX,
  type SeedLocation,
  seedLimitOf,
  seedStreamName,
} from "./group/seed.ts"
export {
  type AcceptedRisk,
  type Environment,
  type LogSettings,
  readFsyncSettings,
  UnsafeSetting,
} from "./group/settings.ts"
export { type AccountLimits, isPermitted, readAccountLimits, type StreamVerb } from "./log/account.ts"
export { append, type AppendResult, type LogAppender, openLogAppender } from "./log/append.ts"
export {
  readServerLogCopyStates,
  requestStreamsOf,
  type ServerLogCopyState,
  streamReportRequestOf,
} from "./log/copies.ts"
export { type LogSearch, type LogWindow, searchLog } from "./log/search.ts"
export { readEnvelopes } from "./log/envelopes.ts"
export { serverWatchOf } from "./log/server-watch.ts"
export {
  mayBeElecting,
  readLogSize,
  readStreamInfo,
  readStreams,
  readStreamState,
  stepDownLeader,
  truncateLog,
} from "./log/stream.ts"
export { tryLockStream } from "./log/stream-lock.ts"
export { updateStream } from "./log/stream-update.ts"
export { streamName } from "./log/subjects.ts"
export { CONSUMER_SILENCE_MS_MAX, type LogInfo, type LogTail, openLogTail } from "./log/tail.ts"
export { proposedRosterOf, rosterFromMetadata } from "./log/roster-metadata.ts"
