import {
  ActorError,
  ByteWriter,
  decodeOutcomes,
  isSuccessOutcome,
  withoutErrorMark,
  markOutcomeRolledBack,
  type Outcome,
  isDefect,
  encodeRefusedOutcome,
  writeThrownErrorOutcome,
  type RefusalReason,
  refusalReasonOf,
  isException,
  type ValueForm,
} from "@lockstep/core"
import { CURRENT_WORKFLOW_RULES, type WorkflowRules } from "../earlier/workflow-rules.ts"
import { MESSAGE_BYTES_MAX } from "../messaging.ts"
import { isActorError, writeOutcomeForError, writeOutcomeForReturnValue } from "../outcome.ts"
import { type StepKind } from "./run-handle.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** The result of a step, as a workflow sees it. */
export type Settled = { readonly value: unknown } | { readonly error: unknown }

/** Encodes a result or an error as an outcome. One that is too large, or not data, becomes a failure that says so. */
export function encodeSettled(
  settled: Settled,
  rules: WorkflowRules = CURRENT_WORKFLOW_RULES,
  form?: ValueForm,
): Uint8Array {
  const writer = new ByteWriter(256)
  if ("error" in settled) writeOutcomeForError(writer, settled.error, form)
  else writeOutcomeForReturnValue(writer, settled.value, form)
  const bytes = limitOutcome(rules.marksErrors ? writer.take() : withoutErrorMark(writer.take()))
  const [outcome] = isSuccessOutcome(bytes) ? [] : decodeOutcomes(bytes, 1)
  if (outcome?._tag !== "Refused" || outcome.reason !== "ResultUnsupported") return bytes
  const problem = outcome.detail.replace(/^the command (was executed, but its|threw an error whose)/, "the")
  return failureOutcome(outcome.reason, `${problem}. Return plain data, such as the fields of the object`)
}

/** Replaces an outcome that a history cannot hold with a failure. */
export function limitOutcome(outcome: Uint8Array): Uint8Array {
  if (outcome.length <= MESSAGE_BYTES_MAX && !isTooLargeRefusal(outcome)) return outcome
  return failureOutcome(
    "ResultTooLarge",
    `the step was executed, but its result is over the limit of ${MESSAGE_BYTES_MAX} bytes. Return a reference to the data instead`,
  )
}

/** Returns the outcome of an exception. It lacks the message, because it reaches the run's callers. */
export function exceptionOutcome(name: string): Uint8Array {
  return encodeSettled({ error: new ActorError({ code: name, data: null, isException: true }) })
}

export function failureOutcome(code: string, detail: string): Uint8Array {
  const writer = new ByteWriter(128)
  writeThrownErrorOutcome(writer, code, detail.toWellFormed())
  return writer.take()
}

/** Returns the failure of a call that has not executed, so that its error says `tookEffect: "no"`. */
export function unexecutedOutcome(code: string, detail: string): Uint8Array {
  const writer = new ByteWriter(128)
  writer.raw(failureOutcome(code, detail))
  markOutcomeRolledBack(writer, 0)
  return writer.take()
}

/** Decodes an outcome. Every failure becomes an ActorError, so that a replay sees the same. Throws Malformed. */
export function decodeSettled(
  bytes: Uint8Array,
  step?: StepKind,
  form?: ValueForm,
): { readonly value: unknown } | { readonly error: ActorError } {
  const outcome = decodeOutcomes(bytes, 1, form && [{ form }])[0] as Outcome // exactly one was decoded
  if (outcome._tag === "Returned") return { value: outcome.value }
  const [code, data] =
    outcome._tag === "Threw" ? [outcome.code, outcome.data] : [outcome.reason, outcome.detail]
  const isKept = outcome.isUndone !== true && (outcome._tag === "Threw" || KEEPS_CHANGES.has(outcome.reason))
  const isOurs = outcome._tag === "Refused" || (typeof data === "string" && travelsAsError(code, step))
  const error = withoutFrames(
    errorOf({
      code,
      data,
      tookEffect: isKept ? "yes" : "no",
      isDefect: isOurs && isDefect(code),
      isException: outcome._tag === "Threw" && isException(outcome),
    }),
  )
  if (isOurs) engineErrors.add(error)
  return { error: step === undefined ? error : Object.assign(error, { step }) }
}

/**
 * Whether nobody knows if a failed call has taken effect: its reply is lost, or it was refused although another call
 * may have executed under its idempotency key. Only the workflow's code is told, because the engine asks about one attempt.
 */
export function hasUnknownEffect(error: ActorError, idempotencyKey: string | undefined): boolean {
  if (error.tookEffect !== "no") return error.code === "ReplyLost"
  return idempotencyKey !== undefined && isUnexpected(error) && !error.isException
}

/** Whether a step of this kind receives the defect in the form of a thrown error. */
function travelsAsError(code: string, step: StepKind | undefined): boolean {
  if (step === undefined) return false
  if (step === "child") return UNFIT_FOR_PARENTS.has(code)
  return code === "ResultTooLarge" || (code === "ResultUnsupported" && step !== "call")
}

/** The refusals that follow an execution, whose changes stay unless the class rolls them back. */
const KEEPS_CHANGES: ReadonlySet<string> = new Set([
  "ResultUnsupported",
  "ResultTooLarge",
  "Nondeterminism",
  "AsyncCommand",
])

const engineErrors = new WeakSet<object>()

/** Returns an error of the engine itself, to be thrown into a workflow. */
export function stepError(code: string, data: unknown): ActorError {
  const fields = {
    code,
    data,
    tookEffect: "no",
    isDefect: code === "Nondeterminism",
    isException: isException({ code, data }),
  } as const
  const error = withoutFrames(errorOf(fields))
  engineErrors.add(error)
  if (code !== "Cancelled") originals.set(error, errorOf(fields))
  return error
}

/** The frames of a stack differ between a replay and a first execution, so a workflow must not see them. */
export function withoutFrames<Thrown extends Error>(error: Thrown): Thrown {
  Reflect.defineProperty(error, "stack", {
    value: `${error.name}: ${error.message}`,
    writable: true,
    configurable: true,
  })
  return error
}

const originals = new WeakMap<object, ActorError>()

/** Returns an error as the operator sees it. Its frames name the line of the workflow that has caused it. */
export function withFrames(error: unknown): unknown {
  return originals.get(Object(error)) ?? error
}

/** Whether the engine or a refusal has caused the error. User code can throw the same codes. */
export function isEngineError(error: unknown): boolean {
  return typeof error === "object" && error !== null && engineErrors.has(error)
}

/** Whether no code has meant the error as an answer: it is an exception, a defect, or a failure of the surroundings. */
export function isUnexpected(error: unknown): boolean {
  if (!isActorError(error)) return true
  const { code, step } = error
  if (isEngineError(error)) return code !== "Cancelled"
  if (step === undefined) return false
  return error.isException || UNEXPECTED_CODES[step].includes(code)
}

/** Whether a call has thrown an exception or was refused. One whose result is too large, or not data, has succeeded. */
export function isFailedCall(outcome: Uint8Array): boolean {
  const settled = isSuccessOutcome(outcome) ? undefined : decodeSettled(outcome, "call")
  if (settled === undefined || "value" in settled) return false
  const { error } = settled
  return isUnexpected(error) && (error.isException || error.tookEffect === "no")
}

/**
 * Whether each refusal ends without anybody's help, so that a run repeats its call. The workflow's code gets any other
 * refusal as an error. Replicas vote on the consequences.
 */
const IS_PASSING: Readonly<Record<RefusalReason, boolean>> = {
  Backlogged: true,
  // No receiver of this version refuses a step for one of the next three reasons.
  Throttled: true,
  Moved: true,
  Postponed: true,
  // A request waits at its receiver during a quarantine, so this call has been stuck itself.
  Stuck: false,
  // These need other code, other arguments or an operator.
  UnknownActor: false,
  UnknownMethod: false,
  InvalidArgument: false,
  Forbidden: false,
  StateUnsupported: false,
  QueryChangedState: false,
  // These calls may have taken effect.
  ResultUnsupported: false,
  ResultTooLarge: false,
  Nondeterminism: false,
  AsyncCommand: false,
  SessionExpired: false,
  NumberReused: false,
}

export function isPassingRefusal(outcome: Uint8Array): boolean {
  const reason = refusalReasonOf(outcome)
  return reason !== undefined && IS_PASSING[reason]
}

/** The failures that Lockstep records in the form of a thrown error. */
const UNEXPECTED_CODES: Readonly<Record<StepKind, ReadonlyArray<string>>> = {
  call: ["Unlinked", "ReplyLost"],
  child: ["Unlinked", "ReplyLost", "InvalidWorkflow"],
  sleep: [],
  until: ["InvalidWorkflow", "Nondeterminism"],
  effect: ["TimedOut", "ReplicaEnded", "AbortError"],
}

/** Encodes a run's failure by a defect as a refusal, so that its caller can tell it from user code's error. */
export function markDefect(failure: Uint8Array): Uint8Array {
  const [outcome] = decodeOutcomes(failure, 1)
  if (outcome?._tag !== "Threw" || typeof outcome.data !== "string" || !isDefect(outcome.code)) return failure
  return encodeRefusedOutcome(outcome.code as RefusalReason, outcome.data) // every defect is a refusal
}

/** As refusals, these would say that a child run has had no effects, or that a history cannot hold its result. */
const UNFIT_FOR_PARENTS: ReadonlySet<string> = new Set([
  "ResultTooLarge",
  "StateUnsupported",
  "QueryChangedState",
  "Stuck",
])

/** Returns a run's outcome for the steps that wait for it. */
export function outcomeForParents(ending: Uint8Array): Uint8Array {
  const [outcome] = isSuccessOutcome(ending) ? [] : decodeOutcomes(ending, 1)
  const isUnfit = outcome?._tag === "Refused" && UNFIT_FOR_PARENTS.has(outcome.reason)
  return isUnfit ? failureOutcome(outcome.reason, outcome.detail) : ending
}

function errorOf(
  fields: Pick<ActorError, "code" | "data" | "tookEffect" | "isDefect" | "isException">,
): ActorError {
  const { code, data } = fields
  return new ActorError({
    ...fields,
    message: typeof data === "string" ? `${code}: ${data}` : code,
  })
}

function isTooLargeRefusal(bytes: Uint8Array): boolean {
  const [outcome] = isSuccessOutcome(bytes) ? [] : decodeOutcomes(bytes, 1)
  return outcome?._tag === "Refused" && outcome.reason === "ResultTooLarge"
}
