export * from "./admin/abandon-build.ts"
export { areShapes, checkShapes, shapeOf } from "./group/class-shape.ts"
export type { ActorOptions, Client } from "./client/client.ts"
export * from "./client/connect.ts"
export * from "./admin/create.ts"
export * from "./dev/develop.ts"
export type { HostEvent } from "./host/events.ts"
export type { HostStatus, ReignReport } from "./host/former-names.ts"
export * from "./admin/gate-host.ts"
export * from "./admin/hand-over.ts"
export * from "./host/host.ts"
export type { HostOptions } from "./host/host-options.ts"
export { type Attempt, inMemory, type InMemoryOptions } from "./dev/in-memory.ts"
export * from "./admin/membership.ts"
export { MoveRefused, MoveUnfinished } from "./admin/move.ts"
export {
  type PartitionReport,
  type ReplicaReport,
  reportSubject,
  subscribeToReports,
  surveySubject,
} from "./host/replica-report.ts"
export * from "./admin/truncate.ts"
export * from "./admin/schema.ts"
export { NotConverged } from "./client/session.ts"
export { isAnswered } from "./client/retry.ts"
export { type ForeignSpan, joining } from "./telemetry/traces/joining.ts"
export type { Dissent } from "@lockstep/replication"
