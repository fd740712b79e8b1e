export { accessDenialReason, type CallerIdentityMode, messageDenialReason } from "./access.ts"
export { type CommandScope, isDeleting } from "./action-context.ts"
export { type ActorClass, type ActorDefinition, type ActorMethod, FIXED_OPTIONS } from "./actor-class.ts"
export type { ActorContext, Callee, MessageSender, ParametersWithoutContext } from "./actor-context.ts"
export { ActorTable, type Salvage } from "./actor-table.ts"
export type { ResolvedMethod } from "./call-runner.ts"
export type { CallingMethod, NestedCall } from "./action-context.ts"
export { findUnfitTransaction, LONE_PARTITION, type PartitionFacts } from "./transaction-scope.ts"
export { decodeResult, encodeArguments } from "./arguments.ts"
export type { ChangeTracker } from "./change-tracker.ts"
export { type ActorCallTarget, type ActorClient, checkActorKey, createClientMethods } from "./client.ts"
export type { Determinism } from "./call-runner.ts"
export { COMMAND_CONTEXT_MEMBERS, withOwnMembers } from "./context-members.ts"
export { sourceParametersOf } from "./context-parameter.ts"
export { CommandContext, commandIdentityOf, type CommandPosition } from "./context.ts"
export type { CrdtAdapter } from "./crdt-adapter.ts"
export {
  Command,
  Query,
  Replicated,
  type ReplicatedDecorator,
  replicatedDecoratorOf,
  type ReplicatedOptions,
  Workflow,
  type WorkflowOptions,
} from "./decorators.ts"
export {
  checkFieldsArePlainData,
  DECLARATION_METADATA_KEY,
  defineActor,
  defineActors,
  DefinitionError,
  newActor,
} from "./definition.ts"
export { queryChangedDetailOf } from "./kept-state.ts"
export { requiredFields } from "./added-fields.ts"
export { DELETED_ROW, isDeletedRow, isTombstone, TombstoneIndex } from "./deletion.ts"
export { type Dependency, dependency, type InjectionToken, provide, type Provider } from "./dependency.ts"
export { type Duration, millisecondsOf } from "./duration.ts"
export { classUnder, methodUnder } from "./earlier/class-view.ts"
export { callForEarlierRules, stepForEarlierRules, withoutPassedDigest } from "./earlier/keyed-call.ts"
export { type ErasedActor, repairOrRescue } from "./earlier/erasure.ts"
export { answersRefusedMessages, outcomeFilterOf } from "./earlier/outcome-filter.ts"
export { rulesOfNewRun, type WorkflowRules, workflowRulesOf } from "./earlier/workflow-rules.ts"
export { eventsDenialReason, listsCallers } from "./event-access.ts"
export type { ActorToExecute, ExecutionRequest, ExecutionResult } from "./execution.ts"
export { Executor } from "./executor.ts"
export { withoutFakeClock } from "./fake-clock.ts"
export {
  type Ambient,
  determinismGuard,
  type GuardExemptCallHandler,
  guardProcess,
  Nondeterminism,
} from "./guard.ts"
export { HttpRequest, type HttpRequestOptions, requestOptionsOf } from "./http-request.ts"
export { type ArrivingCall, isMisplaced, Refusal } from "./admission.ts"
export {
  checkIdempotencyKey,
  hasIdempotencyKey,
  isKeyConflict,
  passedDigestOf,
  withIdempotencyKey,
} from "./idempotency.ts"
export { Injector } from "./injector.ts"
export type { UncaughtError } from "./invoker.ts"
export { KeyIndex, type StoredRowIds } from "./key-index.ts"
export {
  type BucketKeys,
  keyListingDenialReason,
  type KeyPage,
  answerKeysCall,
  keyPageAt,
  KEYS_CALL_KEY,
  KEYS_METHOD,
} from "./key-listing.ts"
export { outlet } from "./logger.ts"
export {
  type Action,
  classVersionsOf,
  EXPIRE_METHOD,
  hasWorkflows,
  type MessageRoutes,
  type ReceivedMessage,
  type ActionSource,
  type SendAction,
  sentBytesOf,
  senderIdOf,
  senderNameOf,
  type StartAction,
  usesMessaging,
  usesWorkflows,
} from "./messaging.ts"
export {
  changedFieldsOf,
  MALFORMED_CALL,
  MALFORMED_STATE,
  OPERATOR_STATE_BYTES_MAX,
  type OperatorCall,
  type ReadState,
  STATE_METHOD,
  type WriteResult,
} from "./operator-call.ts"
export type { EntriesCall } from "./operator-tables.ts"
export { FIRST_TABLE_ID } from "./actor-pages.ts"
export { findMethod } from "./method-lookup.ts"
export { checkStoredVersionReadable, type Migration, type Migrations, WrongBuild } from "./migration.ts"
export {
  type ActorLogger,
  type ActorLogLine,
  type CommandIdentity,
  type CommandObserver,
  type CommandTraceHandle,
  createLogger,
  isObserved,
  type RunProgress,
  type TracedCommand,
  type TracedRun,
  type TracedStep,
} from "./observer.ts"
export {
  bareTraceOf,
  eventHeadersOf,
  eventTraceOf,
  firstEntriesOf,
  handlerTraceOf,
  inheritedTraceOf,
  isSampled,
  joinTrace,
  runTraceOf,
  sentTraceOf,
  splitTrace,
  TRACEPARENT_LENGTH,
  TRACESTATE_LENGTH_MAX,
} from "./trace-context.ts"
export { OUTBOX_CLASS } from "./outbox-class.ts"
export { RESULT_BYTES_MAX } from "./outcome.ts"
export { mainGlobal } from "./realm.ts"
export { callMethod, rebuildInstanceFromPlainData } from "./rehydrate.ts"
export { idempotencyKeysOf, rescueCallsOf, rescuedRowOf } from "./rescue.ts"
export { ACTOR_ROW_PREFIX, actorRowId, actorRowIdPrefix, parseActorRowId } from "./row-id.ts"
export {
  checkRowVersion,
  actorFromState,
  type ActorRow,
  type ActorRowSource,
  copyOfActor,
  encodedStateOf,
  erasureReasonOf,
  rowContentsOf,
  decodeActorFromRow,
} from "./row.ts"
export type { SendOptions } from "./send-options.ts"
export type { Overloads } from "./signature.ts"
export type { FinishTiming, Stopwatch } from "./stopwatch.ts"
export {
  constructActor,
  abandonUserCode,
  runningUserCode,
  runUserCode,
  type UserCode,
  UserCodeFailure,
  type UserCodeKind,
  userCodeProgress,
  type UserCodeSite,
} from "./user-code.ts"
export { hasInspector } from "./workflow/finally-block.ts"
export { schemaWarnings } from "./validation/enforcement.ts"
export {
  RUN_STATES,
  type RunHandle,
  type RunState,
  type RunStatus,
  type RunStep,
  type StepKind,
} from "./workflow/run-handle.ts"
export { ReadIndex, ReadSet } from "./workflow/read-set.ts"
export type { WatchedActor } from "./workflow/actor-view.ts"
export { formatRunId, parseRunId, type RunAddress } from "./workflow/run-id.ts"
export { RUN_CANCEL_METHOD, RUN_STATUS_METHOD } from "./workflow/run-methods.ts"
export {
  decodeSettled,
  encodeSettled,
  exceptionOutcome,
  failureOutcome,
  isFailedCall,
  isPassingRefusal,
  limitOutcome,
  outcomeForParents,
  type Settled,
  unexecutedOutcome,
} from "./workflow/step-outcome.ts"
export { type EffectPolicy, RecordedStep } from "./workflow/task.ts"
export type {
  ActorSteps,
  EffectAttempt,
  EffectOptions,
  Step,
  Steps,
  WorkflowContext,
} from "./workflow/workflow-context.ts"
export {
  type EffectScope,
  type ExecutionOutput,
  HISTORY_BYTES_MAX,
  HISTORY_STEPS_MAX,
  WorkflowExecution,
} from "./workflow/workflow-execution.ts"
export {
  reportingScopeOf,
  runInScope,
  type StrayErrorListener,
  supervise,
  nameEveryCall,
  superviseProcess,
  currentScope,
} from "./async-scope.ts"
export {
  type ActorCall,
  type CallGate,
  type ClassQuarantine,
  classQuarantinesOf,
  Quarantine,
  type QuarantinedMethod,
  type QuarantineView,
  SKIPPED_DETAIL,
} from "./quarantine.ts"
export { VALUES_METHOD } from "./values.ts"
export { sweepTombstones } from "./discarded-pages.ts"
export { answersIn } from "./stored-answers.ts"
