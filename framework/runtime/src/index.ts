export * from "./abandon-build.ts"
export { areShapes, checkShapes, shapeOf } from "./class-shape.ts"
export type { ActorOptions, Client } from "./client.ts"
export * from "./connect.ts"
export * from "./create.ts"
export * from "./develop.ts"
export type { HostEvent } from "./events.ts"
export type { HostStatus, ReignReport } from "./former-names.ts"
export * from "./gate-host.ts"
export * from "./hand-over.ts"
export * from "./host.ts"
export type { HostOptions } from "./host-options.ts"
export { type Attempt, inMemory, type InMemoryOptions } from "./in-memory.ts"
export * from "./membership.ts"
export { MoveRefused, MoveUnfinished } from "./move.ts"
export {
  type PartitionReport,
  type ReplicaReport,
  reportSubject,
  subscribeToReports,
  surveySubject,
} from "./replica-report.ts"
export * from "./truncate.ts"
export * from "./schema.ts"
export { NotConverged } from "./session.ts"
export { isAnswered } from "./retry.ts"
export { type ForeignSpan, joining } from "./telemetry/joining.ts"
export type { Dissent } from "@lockstep/replication"
