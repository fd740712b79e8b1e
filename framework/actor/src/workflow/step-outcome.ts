import {
  ActorError,
  ByteWriter,
  decodeOutcomes,
  isSuccessOutcome,
  markOutcomeRolledBack,
  type Outcome,
  writeThrownErrorOutcome,
} from "@lockstep/core"
import { MESSAGE_BYTES_MAX } from "../messaging.ts"
import { writeOutcomeForError, writeOutcomeForReturnValue } from "../outcome.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** The result of a step, as a workflow sees it. */
export type Settled = { readonly value: unknown } | { readonly error: unknown }

/** Encodes a result or an error as an outcome. One that is too large, or not data, becomes a failure that says so. */
export function encodeSettled(settled: Settled): Uint8Array {
  const writer = new ByteWriter(256)
  if ("error" in settled) writeOutcomeForError(writer, settled.error)
  else writeOutcomeForReturnValue(writer, settled.value)
  const bytes = limitOutcome(writer.take())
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
): { readonly value: unknown } | { readonly error: ActorError } {
  const outcome = decodeOutcomes(bytes, 1)[0] as Outcome // exactly one was decoded
  if (outcome._tag === "Returned") return { value: outcome.value }
  const [code, data] =
    outcome._tag === "Threw" ? [outcome.code, outcome.data] : [outcome.reason, outcome.detail]
  const isKept = outcome.isUndone !== true && (outcome._tag === "Threw" || KEEPS_CHANGES.has(outcome.reason))
  return { error: stepError(code, data, isKept ? "yes" : "no") }
}

/** The refusals that follow an execution, whose changes stay unless the class rolls them back. */
const KEEPS_CHANGES: ReadonlySet<string> = new Set([
  "ResultUnsupported",
  "ResultTooLarge",
  "Nondeterminism",
  "AsyncCommand",
])

export function stepError(code: string, data: unknown, tookEffect: "yes" | "no" = "no"): ActorError {
  return new ActorError({
    code,
    data,
    tookEffect,
    message: typeof data === "string" ? `${code}: ${data}` : code,
  })
}

function isTooLargeRefusal(bytes: Uint8Array): boolean {
  const [outcome] = isSuccessOutcome(bytes) ? [] : decodeOutcomes(bytes, 1)
  return outcome?._tag === "Refused" && outcome.reason === "ResultTooLarge"
}
