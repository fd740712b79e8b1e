import { LEGACY_SEMANTICS_VERSION, LEGACY_FORM, type ValueForm } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { type ReceivedMessage } from "./messaging.ts"
import { SITE_RULES_5, type SiteRules } from "./user-code.ts"

/**
 * The points in which the versions of the execution rules differ. A replica executes an entry under the rules of
 * the build that is active at that entry, so every version stays in use for as long as a log may hold it.
 */
export interface ExecutionRules extends SiteRules {
  /** Whether fields, arguments and results are kept exactly, and a call that leaves anything but data is undone. */
  readonly keepsValues: boolean
  /** Whether replicas apply a method's schemas. If not, they only count the arguments. */
  readonly validatesArguments: boolean
  /** Whether an outcome can say that the call was forbidden or rolled back. */
  readonly hasDetailedOutcomes: boolean
  /** Whether a query, or a command that was rolled back, leaves a new actor behind. */
  readonly anyCallCreatesActor: boolean
  /** Whether an idempotency key belongs to the caller that first used it. */
  readonly ownsKeys: boolean
  /** Whether an idempotency key is remembered whenever its command's changes are kept. */
  readonly remembersKeptChanges: boolean
  /** Whether the idempotency keys that no longer fit into the actor's row move to its pages. If not, they are forgotten. */
  readonly archivesKeys: boolean
  /** Whether a call repeats one with the same idempotency key that differs only by arguments with their defaults. */
  readonly repeatsWithDefaults: boolean
  /** Whether a full backlog also refuses the repetition of an executed command. */
  readonly backlogRefusesRepetitions: boolean
  /** Whether such a repetition gets its stored outcome under a rate limit, in a quarantine, and from a frozen actor. */
  readonly answersEveryRepetition: boolean
  /** Whether the getters of a result or a thrown error run under the determinism guard. */
  readonly guardsResults: boolean
  /** Whether a stack overflow undoes the call, whatever `onError` says. */
  readonly undoesOverflows: boolean
  /** Whether an outcome tells an ActorError from an exception of the same name. */
  readonly marksErrors: boolean
  /** Whether a method may use `Date`, `Math.random`, and the default time zone and locale. */
  readonly hasAmbient: boolean
  /** Whether class instances can be a run's arguments, and survive in a stored call whose method gains a parameter. */
  readonly storesInstances: boolean
  /** Whether a refusal lists the issues of an argument on which the replica has run the whole schema. */
  readonly listsSchemaIssues: boolean
  /** Whether an override inherits `allow` and schemas, and a parameter's declaration suffices to get the context. */
  readonly readsDeclarations: boolean
  /** Whether the context can be destructured and spread. */
  readonly bindsContext: boolean
  /** The size of all arguments and events that one command may send. They are in memory twice when it ends. */
  readonly sentBytesMax: number
}

/** Returns the rules of a call at an entry of version `semantics`. Messages have never run under version 2. */
export function executionRulesOf(
  semantics: number,
  { mayBeLegacy, values, hasTables, hasTransactions, idempotencyPeriodMs }: ActorDefinition,
  message: ReceivedMessage | undefined,
): ExecutionRules {
  // Earlier versions have none of these.
  if (values.isDeclared || hasTables || hasTransactions || idempotencyPeriodMs !== undefined)
    return CURRENT_RULES
  if (semantics <= LEGACY_SEMANTICS_VERSION && mayBeLegacy && message === undefined) return RULES_2
  if (semantics <= 3) return RULES_3
  return semantics === 4 ? RULES_4 : CURRENT_RULES
}

/** Returns the form in which a class's fields, arguments and results are encoded under these rules. */
export function valueFormOf(
  { values }: ActorDefinition,
  rules: Pick<ExecutionRules, "keepsValues">,
): ValueForm {
  return rules.keepsValues ? values.wire : LEGACY_FORM
}

/** Whether a voter that is short of memory may ask for the next checkpoint. */
export function checkpointsEarlyUnder(semantics: number): boolean {
  return semantics >= 4
}

const RULES_2: ExecutionRules = {
  keepsValues: false,
  validatesArguments: false,
  hasDetailedOutcomes: false,
  anyCallCreatesActor: true,
  ownsKeys: false,
  readsDeclarations: false,
  bindsContext: false,
  guardsTemporal: false,
  comparesErrorCodes: false,
  remembersKeptChanges: false,
  archivesKeys: false,
  answersEveryRepetition: false,
  repeatsWithDefaults: false,
  backlogRefusesRepetitions: true,
  hasAmbient: false,
  undoesOverflows: false,
  marksErrors: false,
  guardsResults: false,
  storesInstances: false,
  listsSchemaIssues: false,
  sentBytesMax: Infinity,
}

const RULES_3: ExecutionRules = {
  keepsValues: false,
  validatesArguments: true,
  hasDetailedOutcomes: true,
  anyCallCreatesActor: false,
  ownsKeys: true,
  readsDeclarations: false,
  bindsContext: false,
  guardsTemporal: false,
  comparesErrorCodes: false,
  remembersKeptChanges: true,
  archivesKeys: false,
  answersEveryRepetition: false,
  repeatsWithDefaults: false,
  backlogRefusesRepetitions: true,
  hasAmbient: false,
  undoesOverflows: false,
  marksErrors: false,
  guardsResults: false,
  storesInstances: false,
  listsSchemaIssues: false,
  sentBytesMax: Infinity,
}

const RULES_4: ExecutionRules = {
  ...RULES_3,
  repeatsWithDefaults: true,
  backlogRefusesRepetitions: false,
  hasAmbient: true,
  undoesOverflows: true,
  marksErrors: true,
  guardsResults: true,
  storesInstances: true,
  listsSchemaIssues: true,
  sentBytesMax: 64 * 1024 * 1024,
}

/** The rules of `SEMANTICS_VERSION`, and of the modes in which one replica executes a command. */
export const CURRENT_RULES: ExecutionRules = {
  ...RULES_4,
  keepsValues: true,
  archivesKeys: true,
  answersEveryRepetition: true,
  readsDeclarations: true,
  bindsContext: true,
  ...SITE_RULES_5,
}

/**
 * The points in which the versions differ for runs. The engine follows the rules of the current entry. A run's code
 * keeps the rules under which the run began, because its history must replay.
 */
export interface WorkflowRules extends SiteRules {
  readonly version: number
  /** Whether a stack overflow fails the run, whatever another branch catches. */
  readonly failsOnOverflow: boolean
  /** Whether the run's end tells Lockstep's failures from the errors of user code that have the same code. */
  readonly separatesErrorCodes: boolean
  /** Whether the outcome of a step or a run tells an ActorError from an exception of the same name. */
  readonly marksErrors: boolean
  /** Whether the code may use `Date`, `Math.random`, and the default time zone and locale. */
  readonly hasAmbient: boolean
  /** Whether an effect's first claim marks its start, so that the runner's silence from then on is a failure. */
  readonly countsStartedAttempts: boolean
  /**
   * Whether the engine reviews runs after a deployment, suspends them for `onFailure`, keeps what an operator needs to
   * see and restart them, and takes an operator's `Runs` change.
   */
  readonly rescuesRuns: boolean
  /** Whether a replay adapts a run's arguments, and those of its recorded calls, to the present schemas. */
  readonly adaptsArguments: boolean
  /**
   * Whether a history records a call's arguments as the workflow passed them, and a schema's refusal as the step's
   * outcome. If not, it records the schemas' output, and a refusal prevents the step.
   */
  readonly recordsPassedArguments: boolean
  /** Whether a cancellation waits for the end of a `finally` block. */
  readonly protectsFinally: boolean
  /** Whether a run or a part of it can be cancelled more than once. */
  readonly repeatsCancellations: boolean
  /** Whether a cancelled part's success beats a race's deadline, its bug beats any result, and its reuse is a mistake. */
  readonly heedsCancelledParts: boolean
  /** Whether a condition that changes the actor or a variable fails the run. If not, the change is lost. */
  readonly refusesWritingConditions: boolean
  /** Whether an override inherits `allow` and schemas. */
  readonly readsDeclarations: boolean
  /** Whether the context can be destructured and spread. */
  readonly bindsContext: boolean
  /** Whether the code and its conditions can call #private methods. */
  readonly callsPrivateMethods: boolean
}

export function workflowRulesOf(semantics: number): WorkflowRules {
  if (semantics <= 3) return WORKFLOW_RULES_3
  return semantics === 4 ? WORKFLOW_RULES_4 : CURRENT_WORKFLOW_RULES
}

const WORKFLOW_RULES_3: WorkflowRules = {
  version: 3,
  hasAmbient: false,
  failsOnOverflow: false,
  separatesErrorCodes: false,
  marksErrors: false,
  countsStartedAttempts: false,
  rescuesRuns: false,
  adaptsArguments: false,
  recordsPassedArguments: false,
  protectsFinally: false,
  repeatsCancellations: false,
  heedsCancelledParts: false,
  refusesWritingConditions: false,
  readsDeclarations: false,
  bindsContext: false,
  guardsTemporal: false,
  comparesErrorCodes: false,
  callsPrivateMethods: false,
}

const WORKFLOW_RULES_4: WorkflowRules = {
  version: 4,
  hasAmbient: true,
  failsOnOverflow: true,
  separatesErrorCodes: true,
  marksErrors: true,
  countsStartedAttempts: true,
  rescuesRuns: true,
  adaptsArguments: true,
  recordsPassedArguments: true,
  protectsFinally: true,
  repeatsCancellations: true,
  heedsCancelledParts: true,
  refusesWritingConditions: true,
  readsDeclarations: false,
  bindsContext: false,
  guardsTemporal: false,
  comparesErrorCodes: false,
  callsPrivateMethods: false,
}

export const CURRENT_WORKFLOW_RULES: WorkflowRules = {
  ...WORKFLOW_RULES_4,
  version: 5,
  readsDeclarations: true,
  bindsContext: true,
  ...SITE_RULES_5,
  callsPrivateMethods: true,
}

/** Whether the operator can import and edit actors. */
export function hasOperatorCalls(semantics: number): boolean {
  return semantics >= 4
}

/** Whether an operator can split a state machine's partitions. */
export function splitsUnder(semantics: number): boolean {
  return semantics >= 4
}

/** Whether replies wait for certificates for as long as a voter runs another build, and not only for ten minutes. */
export function holdsWhileMixedUnder(semantics: number): boolean {
  return semantics >= 5
}

/** Whether a partition takes over the quarantines that its voters have in other partitions. */
export function sharesQuarantinesUnder(semantics: number): boolean {
  return semantics >= 5
}

/** Whether voters can agree to skip a stuck call. Earlier rules may have replicas that cannot read their entries. */
export function votesOnStuckCalls(semantics: number): boolean {
  return semantics > 3
}
