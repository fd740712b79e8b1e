import { SEMANTICS_VERSION } from "@lockstep/core"
import type { ActorDefinition } from "../actor-class.ts"
import { SITE_RULES, type SiteRules } from "../user-code.ts"

/**
 * The points in which the versions differ for runs. The engine follows the rules of the current entry. A run's code
 * keeps the rules under which the run began, because its history must replay.
 */
export interface WorkflowRules extends SiteRules {
  readonly version: number
  /** The default of the option. */
  readonly onFailure: "fail" | "suspend"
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
  /** Whether a step with an idempotency key sends the digest of the arguments that the workflow has passed. */
  readonly sendsPassedDigest: boolean
  /** Whether the error of a step can say that its effect is unknown. */
  readonly admitsUnknownEffects: boolean
  /** Whether a schema that builds an instance for a run's argument can read the clock. */
  readonly rebuildsArgumentsAtStart: boolean
}

export function workflowRulesOf(semantics: number): WorkflowRules {
  if (semantics <= 3) return WORKFLOW_RULES_3
  if (semantics === 4) return WORKFLOW_RULES_4
  return semantics === 5 ? WORKFLOW_RULES_5 : CURRENT_WORKFLOW_RULES
}

/** Returns the rules of a run that begins at an entry. No version before 5 had classes with `values`. */
export function rulesOfNewRun(entry: WorkflowRules, definition: ActorDefinition | undefined): WorkflowRules {
  return definition?.values.isDeclared === true ? workflowRulesOf(Math.max(entry.version, 5)) : entry
}

const WORKFLOW_RULES_3: WorkflowRules = {
  version: 3,
  onFailure: "fail",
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
  checksRangeLimit: false,
  callsPrivateMethods: false,
  sendsPassedDigest: false,
  admitsUnknownEffects: false,
  rebuildsArgumentsAtStart: false,
}

const WORKFLOW_RULES_4: WorkflowRules = {
  version: 4,
  onFailure: "fail",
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
  checksRangeLimit: false,
  callsPrivateMethods: false,
  sendsPassedDigest: false,
  admitsUnknownEffects: false,
  rebuildsArgumentsAtStart: false,
}

const WORKFLOW_RULES_5: WorkflowRules = {
  ...WORKFLOW_RULES_4,
  version: 5,
  readsDeclarations: true,
  bindsContext: true,
  guardsTemporal: true,
  comparesErrorCodes: true,
  callsPrivateMethods: true,
}

export const CURRENT_WORKFLOW_RULES: WorkflowRules = {
  ...WORKFLOW_RULES_5,
  ...SITE_RULES,
  version: SEMANTICS_VERSION,
  onFailure: "suspend",
  sendsPassedDigest: true,
  admitsUnknownEffects: true,
  rebuildsArgumentsAtStart: true,
}
