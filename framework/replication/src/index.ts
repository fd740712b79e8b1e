export { compareHlcTimestamps, type HlcTimestamp } from "./crdt/clock.ts"
export { type ClockOptions, type Conflicts, crdt, lastWriteWins } from "./crdt/conflicts.ts"
export { EWFlag, LWWRegister, MVRegister, ORMap, ORSet, PNCounter } from "./crdt/index.ts"
export { exportedFieldsOf, readableFieldsOf } from "./crdt/readable-fields.ts"
export { type ChannelPacket, decodeChannelPacket, encodeChannelPacket } from "./messaging/delivery/packet.ts"
export { statedCountOf } from "./messaging/events/agreement.ts"
export { parseEventCursor } from "./messaging/events/cursor.ts"
export { CursorDiverged, CursorExpired } from "./messaging/events/errors.ts"
export {
  decodeEventReply,
  encodeEventPoll,
  encodeEventReply,
  type EventReply,
} from "./messaging/events/poll.ts"
export { type EventServerOutput, type ServedEvents, servedEventsOf } from "./messaging/events/served.ts"
export { EventServer } from "./messaging/events/server.ts"
export { KeySubscriber } from "./messaging/events/key-subscriber.ts"
export { awaitRun, Watcher } from "./messaging/events/watcher.ts"
export {
  EventSubscriber,
  type EventSubscriberOptions,
  type KnownPartitions,
  type SubscriberInput,
  type SubscriberOutput,
  type VotedEvent,
} from "./messaging/events/subscriber.ts"
export { EffectScheduler } from "./messaging/workflow/effect-scheduler.ts"
export { eventsOf } from "./messaging/workflow/history.ts"
export { replayRun, type WorkflowCode } from "./messaging/workflow/replay.ts"
export {
  RESTART_OBSTACLES,
  type RestartObstacle,
  restartObstacleOf,
  successorOf,
} from "./messaging/workflow/restart.ts"
export { replayedExceptionOf, type StepDetails, stepDetailsOf } from "./messaging/workflow/step-details.ts"
export { RUN_ACTIONS, type RunAction } from "./outbox/outbox-ports.ts"
export { hasCancellation } from "./messaging/workflow/history.ts"
export { runStatusOf, stepsOf } from "./messaging/workflow/run-status.ts"
export { WorkflowEngine } from "./messaging/workflow/workflow-engine.ts"
export {
  type AnyReplicaOptions,
  BUILT_IN_MODE_KINDS,
  executorsOf,
  modeFromRules,
  storedDocumentOf,
  type OwnOptions,
} from "./modes/index.ts"
export type { StateMachineReplicaOptions } from "./modes/state-machine/options.ts"
export { leaderless, type LeaderlessMode } from "./modes/leaderless/mode.ts"
export type { LeaderlessOptions } from "./modes/leaderless/rules.ts"
export { decodeCheckpointMergeEntry } from "./modes/multi-master/checkpoint-merge-entry.ts"
export { multiMaster, type MultiMasterMode, type MultiMasterOptions } from "./modes/multi-master/mode.ts"
export { decodeRecord as decodeOperationRecord, type OperationRecord } from "./modes/multi-master/record.ts"
export {
  ClientRequest as MultiMasterRequest,
  Reply as MultiMasterReply,
} from "./modes/multi-master/request.ts"
export { decodeSnapshot as decodeMultiMasterSnapshot } from "./modes/multi-master/snapshot.ts"
export { primaryBackup, type PrimaryBackupMode } from "./modes/primary-backup/mode.ts"
export { decodeRecord, encodeRecord, type JournalRecord } from "./modes/primary-backup/record.ts"
export { applyDelta } from "./modes/primary-backup/row-delta.ts"
export {
  type PrimaryBackupOptions,
  type PrimaryBackupRules,
  primaryBackupRulesOf,
  type Timing,
} from "./modes/primary-backup/rules.ts"
export {
  type Incarnation,
  type LeaseRenewal,
  PRIMARY_BACKUP_ENTRIES,
  type PrimaryElectionCandidacy,
  type TermEntry,
} from "./modes/primary-backup/term-entry.ts"
export { type TermState, TermTracker } from "./modes/primary-backup/term-tracker.ts"
export { ActiveBuildTracker, type BuildActivation } from "./modes/state-machine/active-build-tracker.ts"
export {
  type BuildVerifierInput,
  type BuildVerifierStatus,
  CandidateBuildVerifier,
} from "./modes/state-machine/candidate-build-verifier.ts"
export { CheckpointCertificateScanner } from "./modes/state-machine/checkpoint-certificate-scanner.ts"
export { decodeCheckpointHeader, encodeCheckpointHeader } from "./modes/state-machine/checkpoint.ts"
export {
  encodeCheckpointRequest,
  encodeLift,
  encodeSkip,
  encodeCompactionRequest,
  encodeLogPadding,
  STATE_MACHINE_ENTRIES,
  type StateMachineEnvelope,
} from "./modes/state-machine/entries.ts"
export { stateMachine, type StateMachineMode, type StateMachineOptions } from "./modes/state-machine/mode.ts"
export type { OutcomeDifference } from "./modes/state-machine/outcome-comparator.ts"
export { CheckpointShards } from "./modes/state-machine/shards.ts"
export { type ActorMessaging, actorMessagingOf } from "./outbox/actor-messaging.ts"
export { formatAddress, type PartitionAddress } from "./outbox/address.ts"
export {
  CHANNEL_START,
  type ChannelPosition,
  createBatch,
  isSamePosition,
  type MessageBatch,
  messagesOf,
  MESSAGING_ENTRY_BYTES_MIN,
  readBatch,
} from "./outbox/batch.ts"
export { type OpenWork, openWorkOf } from "./outbox/open-work.ts"
export {
  decodeMessagingEntry,
  itemsOf,
  encodeMessagingEntry,
  type MessagingEntry,
  type OutboxChange,
} from "./outbox/entry.ts"
export { failureOf } from "./outbox/failure.ts"
export { type DeadLetter, type Delivery, receivedMessageOf } from "./outbox/inbox.ts"
export type { EffectReport, OpenEffect } from "./outbox/open-effect.ts"
export { TransactionalOutbox } from "./outbox/outbox.ts"
export { outboxBytesMaxOf } from "./outbox/outbox-room.ts"
export { awaitsRescue, isOpen as isRunOpen, type Run, type Runs } from "./outbox/runs.ts"
export {
  changeStoredLinks,
  DEFAULT_MESSAGING_LIMITS,
  type Link,
  type MessagingLimits,
  SETTINGS_ROW_KEY,
} from "./outbox/settings.ts"
export type {
  Checkpoint,
  CheckpointChanges,
  CheckpointReader,
  StagedBucket,
  StagedCheckpoint,
  TransferReply,
  TransferRequest,
} from "./protocol/checkpoint.ts"
export { DELETED_ROWS_MIN } from "./protocol/checkpoint.ts"
export {
  type ClassContract,
  type ClassLocation,
  contractOf,
  decodeContract,
  encodeContract,
  type HostedClassesContract,
  type MethodContract,
  type ModeContract,
} from "./protocol/contract.ts"
export type { Decision, Dissent, LateVote } from "./protocol/decision.ts"
export type { EffectInput, EffectOutput } from "./protocol/effects.ts"
export type { OverwrittenValue, ReplicaEvent } from "./protocol/event.ts"
export type { HaltReport } from "./protocol/halt.ts"
export type { ExecutionWitness, StoredActors } from "./protocol/inspection.ts"
export { type ClientLimits, DEFAULT_CLIENT_LIMITS } from "./protocol/limits.ts"
export type { LogCursorPosition, LogOutput } from "./protocol/log.ts"
export type { ChannelInput, ChannelOutput } from "./protocol/messaging.ts"
export type {
  ClientCounts,
  ClientInput,
  ClientOptions,
  ClientOutput,
  ClientProtocol,
  ClockReading,
  DiskState,
  DurableCheckpointFinder,
  PartitionMembership,
  QuorumSizes,
  ReadQuorumOf,
  Reads,
  ReadsOf,
  RebalanceReport,
  RebalanceRules,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
  ReplicationMode,
  SubmittedCall,
} from "./protocol/mode.ts"
export type { QuorumObserver, QuorumRoundResult, QuorumStatus } from "./protocol/quorum.ts"
export { ListingPosition } from "./client/listing-position.ts"
export { PartitionMap } from "./client/partition-map.ts"
export { ReplicaContracts } from "./protocol/replica-contracts.ts"
export type {
  BackupReplicationObserver,
  RecordDeliveryObserver,
  RecordReplicationObserver,
} from "./protocol/replication-observer.ts"
export type { BucketRows, CheckpointSummary, RestoreRules, SeedCheckpoint } from "./protocol/restore.ts"
export {
  type RateLimitStatus,
  initialStatus,
  type MessagingView,
  type ProbationState,
  type ReplicaRole,
  type ReplicaStatus,
  type ReplicationLag,
  type SplitView,
} from "./protocol/status.ts"
export type {
  InSyncRemovalReason,
  PrimaryLifecycleEvent,
  SuccessionOffer,
  TermReport,
  TermStarted,
  TermStatus,
} from "./protocol/term.ts"
export { awaitedReplicas } from "./protocol/term.ts"
export { planUncleanElection, type UncleanElectionPlan } from "./protocol/unclean-election.ts"
export { CallerRateLimiter } from "./replica/caller-rate-limiter.ts"
export {
  type HandoverStatus,
  SHUTDOWN_HANDOVER_WAIT_MS_MAX,
  ShutdownHandoverTimer,
} from "./replica/graceful-leave.ts"
export { LogCursor } from "./replica/log-cursor.ts"
export { OrphanedReplica } from "./replica/orphaned-replica.ts"
export { bucketOfRow, decodeBucket, encodeBucket } from "./storage/bucket.ts"
export { mergeCheckpointDeltas } from "./storage/checkpoint-deltas.ts"
export { type Coding, erasureCoded } from "./storage/erasure-coded.ts"
export { InMemoryStaging } from "./storage/in-memory-staging.ts"
export {
  NEWEST_CHECKPOINT,
  type RepairableCheckpoints,
  Scrubber,
  type ScrubberOutput,
} from "./storage/scrubber.ts"
export { type CheckpointTransferSource, transferRepliesTo } from "./storage/transfer-replies.ts"
export { PartAssembler } from "./wire/part-assembler.ts"
export {
  type Execution,
  type ExecutionWatch,
  describeStuckCause,
  formatExecution,
  type ForgetStuckOutput,
  isSameExecution,
  type QuarantineStatus,
  type RunningExecution,
  type StuckOutput,
  type StuckRecord,
  type StuckStatus,
  type WatchdogOptions,
} from "./protocol/stuck.ts"
export { ExecutionGate } from "./modes/state-machine/execution-gate.ts"
export { ReadAhead } from "./modes/state-machine/read-ahead.ts"
export {
  hostingOf,
  type MoveProgress,
  moveProgressOf,
  type MoveStep,
  type MoveView,
  nextMoveStep,
} from "./placement/move.ts"
export {
  placementObstacleOf,
  type PlacementRules,
  placementRulesOf,
  planPlacement,
  type PoolMember,
  zoneShareOf,
} from "./placement/planner.ts"
export { planPrimaries } from "./placement/primaries.ts"
export {
  agreedFactsOf,
  type SplitAction,
  type SplitFacts,
  SplitOperator,
  type SplitPartitionView,
  type SplitProgress,
  splitProgressOf,
  type SplitStage,
  type SplitStep,
  type SplitWorld,
} from "./placement/split.ts"
export { encodeSplitCommand, type SplitAttempt, type SplitCommand } from "./split/entry.ts"
export {
  childrenOf,
  decodeSplitState,
  firstPositionOf,
  SPLIT_ROW_ID,
  type SplitState,
} from "./split/state.ts"
export { Divider, type DividerOutput, mayDerive } from "./storage/divider.ts"
export type { Share } from "./storage/division.ts"
export {
  type Erasure,
  ErasureReplay,
  type ReplayedChild,
} from "./modes/state-machine/earlier/erasure-replay.ts"
