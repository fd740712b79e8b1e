export { OrphanedReplica } from "./replica/orphaned-replica.ts"
export * from "./protocol/contract.ts"
export { StatedContracts } from "./protocol/stated-contracts.ts"
export * from "./protocol/limits.ts"
export * from "./protocol/mode.ts"
export type { Decision, Dissent, LateVote } from "./protocol/decision.ts"
export * from "./protocol/event.ts"
export type { ExecutionInput, ExecutionOutput } from "./protocol/execution.ts"
export type { HaltReport } from "./protocol/halt.ts"
export type { JournalInput, JournalOutput } from "./protocol/journal.ts"
export type { Attached, LogInput, LogOutput } from "./protocol/log.ts"
export * from "./protocol/status.ts"
export * from "./protocol/term.ts"
export {
  type Candidacy,
  decodeTermEntry,
  type Life,
  type Renewal,
  type TermEntry,
} from "./modes/primary-backup/term-entry.ts"
export { LEAD_MS, Leave } from "./replica/leaving.ts"
export type { RecordObservation, ShipmentObservation, ShipmentObserver } from "./protocol/shipment.ts"
export { placeOf } from "./storage/bucket.ts"
export { type Coding, erasureCoded } from "./storage/erasure-coded.ts"
export type {
  Checkpoint,
  CheckpointChanges,
  CheckpointInput,
  CheckpointOutput,
  Shelf,
  StagedBucket,
  StagedCheckpoint,
  TransferAnswer,
  TransferRequest,
  Wanted,
} from "./protocol/checkpoint.ts"
export { together } from "./storage/overdue.ts"
export { answersTo, type Library } from "./storage/reading.ts"
export { Stage } from "./storage/stage.ts"
export { type CheckpointHeader, decodeHeader, encodeHeader } from "./modes/state-machine/checkpoint.ts"
export { multiMaster, type MultiMasterMode, type MultiMasterOptions } from "./modes/multi-master/mode.ts"
export { type ClockOptions, type Conflicts, crdt, lastWriteWins } from "./crdt/rules.ts"
export { decodeQuestion as decodeMultiMasterQuestion } from "./modes/multi-master/request.ts"
export { decodeSnapshot as decodeMultiMasterSnapshot } from "./modes/multi-master/snapshot.ts"
export { decodeJoin } from "./modes/multi-master/join.ts"
export { decodeRecord as decodeOperationRecord, type OperationRecord } from "./modes/multi-master/record.ts"
export { leaderless, type LeaderlessMode } from "./modes/leaderless/mode.ts"
export type { LeaderlessOptions } from "./modes/leaderless/rules.ts"
export type { QuorumObserver, QuorumStatus, RoundEnd } from "./protocol/quorum.ts"
export { primaryBackup, type PrimaryBackupMode } from "./modes/primary-backup/mode.ts"
export { type PrimaryBackupOptions, type Rules, rulesOf, type Timing } from "./modes/primary-backup/rules.ts"
export { type Term, Terms } from "./modes/primary-backup/terms.ts"
export { decodeRecord, encodeRecord, type JournalRecord } from "./modes/primary-backup/record.ts"
export { authentic } from "./replica/authentic.ts"
export { StatedBuild } from "./modes/state-machine/stated-build.ts"
export { stateMachine, type StateMachineMode, type StateMachineOptions } from "./modes/state-machine/mode.ts"
export { compareStamps, type Stamp } from "./crdt/clock.ts"
export { EWFlag, LWWRegister, MVRegister, ORMap, ORSet, PNCounter } from "./crdt/index.ts"
export type { Difference } from "./modes/state-machine/comparison.ts"
export { Gate, type GateInput, type GateStatus } from "./modes/state-machine/gate.ts"
