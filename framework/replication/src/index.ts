export { OrphanedReplica } from "./orphaned-replica.ts"
export * from "./contract.ts"
export { StatedContracts } from "./stated-contracts.ts"
export * from "./limits.ts"
export * from "./mode.ts"
export type { Decision, Dissent, LateVote } from "./decision.ts"
export * from "./event.ts"
export type { ExecutionInput, ExecutionOutput } from "./execution.ts"
export type { HaltReport } from "./halt.ts"
export type { JournalInput, JournalOutput } from "./journal.ts"
export type { Attached, LogInput, LogOutput } from "./log.ts"
export * from "./status.ts"
export * from "./primary-backup/term.ts"
export {
  type Candidacy,
  decodeTermEntry,
  type Life,
  type Renewal,
  type TermEntry,
} from "./primary-backup/term-entry.ts"
export { LEAD_MS, Leave } from "./leaving.ts"
export type { RecordObservation, ShipmentObservation, ShipmentObserver } from "./shipment.ts"
export { placeOf } from "./bucket.ts"
export { type Coding, erasureCoded } from "./erasure-coded.ts"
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
} from "./checkpoint.ts"
export { together } from "./overdue.ts"
export { answersTo, type Library } from "./reading.ts"
export { Stage } from "./stage.ts"
export { type CheckpointHeader, decodeHeader, encodeHeader } from "./state-machine/checkpoint.ts"
export { multiMaster, type MultiMasterMode, type MultiMasterOptions } from "./multi-master/mode.ts"
export { type ClockOptions, type Conflicts, crdt, lastWriteWins } from "./multi-master/rules.ts"
export { decodeQuestion as decodeMultiMasterQuestion } from "./multi-master/request.ts"
export { decodeSnapshot as decodeMultiMasterSnapshot } from "./multi-master/snapshot.ts"
export { decodeJoin } from "./multi-master/join.ts"
export { decodeRecord as decodeOperationRecord, type OperationRecord } from "./multi-master/record.ts"
export { leaderless, type LeaderlessMode } from "./leaderless/mode.ts"
export type { LeaderlessOptions } from "./leaderless/rules.ts"
export type { QuorumObserver, QuorumStatus, RoundEnd } from "./quorum.ts"
export { primaryBackup, type PrimaryBackupMode } from "./primary-backup/mode.ts"
export { type PrimaryBackupOptions, type Rules, rulesOf, type Timing } from "./primary-backup/rules.ts"
export { type Term, Terms } from "./primary-backup/terms.ts"
export { decodeRecord, encodeRecord, type JournalRecord } from "./primary-backup/record.ts"
export { authentic } from "./authentic.ts"
export { StatedBuild } from "./state-machine/stated-build.ts"
export { stateMachine, type StateMachineMode, type StateMachineOptions } from "./state-machine/mode.ts"
export { compareStamps, type Stamp } from "./merging/clock.ts"
export { EWFlag, LWWRegister, MVRegister, ORMap, ORSet, PNCounter } from "./merging/index.ts"
export type { Difference } from "./state-machine/comparison.ts"
export { Gate, type GateInput, type GateStatus } from "./state-machine/gate.ts"
