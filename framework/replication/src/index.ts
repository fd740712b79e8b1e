export { OrphanedReplica } from "./replica/orphaned-replica.ts"
export * from "./protocol/contract.ts"
export { ReplicaContracts } from "./protocol/replica-contracts.ts"
export * from "./protocol/limits.ts"
export * from "./protocol/mode.ts"
export type { Decision, Dissent, LateVote } from "./protocol/decision.ts"
export * from "./protocol/event.ts"
export type { ExecutionInput, ExecutionOutput } from "./protocol/execution.ts"
export type { HaltReport } from "./protocol/halt.ts"
export type { JournalInput, JournalOutput } from "./protocol/journal.ts"
export type { LogConnectedInput, LogInput, LogOutput } from "./protocol/log.ts"
export * from "./protocol/status.ts"
export * from "./protocol/term.ts"
export {
  type PrimaryElectionCandidacy,
  PRIMARY_BACKUP_ENTRIES,
  type Incarnation,
  type LeaseRenewal,
  type TermEntry,
} from "./modes/primary-backup/term-entry.ts"
export { SHUTDOWN_HANDOVER_WAIT_MS_MAX, ShutdownHandoverTimer } from "./replica/graceful-leave.ts"
export type {
  RecordReplicationObserver,
  RecordDeliveryObserver,
  BackupReplicationObserver,
} from "./protocol/replication-observer.ts"
export { bucketOfRow, decodeBucket, encodeBucket } from "./storage/bucket.ts"
export type { BucketRows, CheckpointSummary, RestoreRules, SeedCheckpoint } from "./protocol/restore.ts"
export type { LogCursorPosition } from "./protocol/log.ts"
export { LogCursor } from "./replica/log-cursor.ts"
export { PartAssembler } from "./wire/part-assembler.ts"
export { CheckpointCertificateScanner } from "./modes/state-machine/checkpoint-certificate-scanner.ts"
export {
  encodeCheckpointRequest,
  encodeCompactionRequest,
  encodeLogPadding,
  STATE_MACHINE_ENTRIES,
  type StateMachineEnvelope,
} from "./modes/state-machine/entries.ts"
export { CheckpointShards } from "./modes/state-machine/shards.ts"
export { type Coding, erasureCoded } from "./storage/erasure-coded.ts"
export type {
  Checkpoint,
  CheckpointChanges,
  CheckpointInput,
  CheckpointOutput,
  CheckpointReader,
  StagedBucket,
  StagedCheckpoint,
  TransferReply,
  TransferRequest,
  BucketRequest,
} from "./protocol/checkpoint.ts"
export { mergeCheckpointDeltas } from "./storage/checkpoint-deltas.ts"
export { transferRepliesTo, type CheckpointTransferSource } from "./storage/transfer-replies.ts"
export { InMemoryStaging } from "./storage/in-memory-staging.ts"
export {
  type CheckpointHeader,
  decodeCheckpointHeader,
  encodeCheckpointHeader,
} from "./modes/state-machine/checkpoint.ts"
export { multiMaster, type MultiMasterMode, type MultiMasterOptions } from "./modes/multi-master/mode.ts"
export { type ClockOptions, type Conflicts, crdt, lastWriteWins } from "./crdt/conflicts.ts"
export {
  ClientRequest as MultiMasterRequest,
  Reply as MultiMasterReply,
} from "./modes/multi-master/request.ts"
export { decodeSnapshot as decodeMultiMasterSnapshot } from "./modes/multi-master/snapshot.ts"
export { decodeCheckpointMergeEntry } from "./modes/multi-master/checkpoint-merge-entry.ts"
export { decodeRecord as decodeOperationRecord, type OperationRecord } from "./modes/multi-master/record.ts"
export { leaderless, type LeaderlessMode } from "./modes/leaderless/mode.ts"
export type { LeaderlessOptions } from "./modes/leaderless/rules.ts"
export type { QuorumObserver, QuorumStatus, QuorumRoundResult } from "./protocol/quorum.ts"
export { primaryBackup, type PrimaryBackupMode } from "./modes/primary-backup/mode.ts"
export {
  type PrimaryBackupOptions,
  type PrimaryBackupRules,
  primaryBackupRulesOf,
  type Timing,
} from "./modes/primary-backup/rules.ts"
export { type TermState, TermTracker } from "./modes/primary-backup/term-tracker.ts"
export { decodeRecord, encodeRecord, type JournalRecord } from "./modes/primary-backup/record.ts"
export { CallerRateLimiter } from "./replica/caller-rate-limiter.ts"
export { ActiveBuildTracker } from "./modes/state-machine/active-build-tracker.ts"
export { stateMachine, type StateMachineMode, type StateMachineOptions } from "./modes/state-machine/mode.ts"
export { compareHlcTimestamps, type HlcTimestamp } from "./crdt/clock.ts"
export { EWFlag, LWWRegister, MVRegister, ORMap, ORSet, PNCounter } from "./crdt/index.ts"
export type { OutcomeDifference } from "./modes/state-machine/outcome-comparator.ts"
export {
  CandidateBuildVerifier,
  type BuildVerifierInput,
  type BuildVerifierStatus,
} from "./modes/state-machine/candidate-build-verifier.ts"
export type { AnyReplicaOptions } from "./modes/index.ts"
export { formatAddress, type PartitionAddress } from "./outbox/address.ts"
export {
  type ChannelPosition,
  isSamePosition,
  MESSAGING_ENTRY_BYTES_MIN,
  messagesOf,
} from "./outbox/batch.ts"
export { encodeMessagingEntry, type MessagingEntry, type OutboxChange } from "./outbox/entry.ts"
export { DEFAULT_MESSAGING_LIMITS, type Link, type MessagingLimits } from "./outbox/settings.ts"
export { failureOf } from "./outbox/failure.ts"
export type * from "./protocol/messaging.ts"
export * from "./messaging/events/index.ts"
export { CHANNEL_START, createBatch, type MessageBatch, readBatch } from "./outbox/batch.ts"
export { type ChannelPacket, decodeChannelPacket, encodeChannelPacket } from "./messaging/delivery/packet.ts"
export { decodeMessagingEntry } from "./outbox/entry.ts"
export { type DeadLetter, type Delivery, receivedMessageOf } from "./outbox/inbox.ts"
export { TransactionalOutbox } from "./outbox/outbox.ts"
export type * from "./protocol/inspection.ts"
export { readableFieldsOf } from "./crdt/readable-fields.ts"
export { type ActorMessaging, actorMessagingOf } from "./outbox/actor-messaging.ts"
export * from "./messaging/workflow/index.ts"
export type * from "./protocol/effects.ts"
