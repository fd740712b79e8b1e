export * from "./admin/abandon-build.ts"
export { isClassShapeArray, checkClassShapes, classShapeOf } from "./group/class-shape.ts"
export { derivedKindOf } from "./group/group-names.ts"
export * from "./backup/index.ts"
export { assignGroups, possibleGroupsOf, purposeOf } from "./group/assignment.ts"
export type { ActorOptions, Client } from "./client/client.ts"
export * from "./client/connect.ts"
export * from "./admin/compact.ts"
export * from "./admin/create.ts"
export * from "./dev/develop.ts"
export type { HostEvent } from "./host/events.ts"
export type { HostStatus, ReignReport } from "./host/deprecated-names.ts"
export * from "./admin/upgrade-gate-host.ts"
export * from "./admin/hand-over.ts"
export * from "./host/host.ts"
export type { HostOptions } from "./host/host-options.ts"
export { type CallAttempt, createInMemoryClient, type InMemoryOptions } from "./dev/in-memory.ts"
export * from "./admin/enable-workflows.ts"
export * from "./admin/link-groups.ts"
export * from "./admin/outbox.ts"
export * from "./admin/membership.ts"
export { MoveRefused, MoveUnfinished } from "./admin/rebalance.ts"
export {
  type PartitionReport,
  type ReplicaReport,
  statusReportSubject,
  subscribeToStatusReports,
  statusRequestSubject,
} from "./host/replica-report.ts"
export type { MessagingReport } from "./host/messaging-report.ts"
export {
  type ChannelResumption,
  type DeadLetterReport,
  encodeOutboxQuery,
  type OutboxAnswers,
  type OutboxQuery,
} from "./host/outbox-query.ts"
export {
  compareRuns,
  type RunCursor,
  type RunFilter,
  type RunPage,
  type RunReport,
  type RunSummary,
} from "./host/outbox-query-runs.ts"
export { ActorLogPrinter } from "./dev/actor-log-printer.ts"
export * from "./telemetry/activity/activity-report.ts"
export { encodeActivityQuery } from "./telemetry/activity/activity-server.ts"
export { DEV_SERVER_NAME } from "./telemetry/traces/dev-server.ts"
export { MessagingNotices } from "./dev/messaging-notices.ts"
export * from "./admin/truncate.ts"
export { needsTruncation } from "./admin/truncation-policy.ts"
export * from "./admin/schema.ts"
export { NotConverged } from "./client/session.ts"
export { hasRetryObtainedResult } from "./client/retry.ts"
export { type NonOpenTelemetrySpan, withNonOpenTelemetryParentSpan } from "./telemetry/traces/foreign-span.ts"
export type { Dissent } from "@lockstep/replication"
export type { EventOf, EventOptions } from "./events/subscribe.ts"
export type { EventSubscription, ReceivedEvent } from "./events/subscription.ts"
export { askReplicas, type Unanswered } from "./inspection/channel.ts"
export type { ActorSnapshot, Evidence, InspectionAnswers, InspectionQuestion } from "./inspection/messages.ts"
export { decodeField } from "./inspection/field-snapshot.ts"
