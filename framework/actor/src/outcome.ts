import {
  ActorError,
  type ByteWriter,
  TooLong,
  Unsupported,
  writeRefusedOutcome,
  writeReturnedOutcome,
  writeThrownErrorOutcome,
  isException,
  markError,
  type ValueForm,
} from "@lockstep/core"
import { rethrowOverflow } from "./values.ts"

// Replicas vote on the refusal details in this file. Change these texts only with `SEMANTICS_VERSION`.

/** Maximum size of one command's encoded outcome. */
export const RESULT_BYTES_MAX = 1024 * 1024
/**
 * The size in bytes at which the encoder abandons an oversized command result. Without this limit, a result
 * that references one string a million times could exhaust memory.
 */
const WRITTEN_BYTES_MAX = 4 * RESULT_BYTES_MAX

/**
 * Writes a `ResultTooLarge` refusal. `size` is the result's size in bytes, or `"more"` if encoding was
 * aborted before the full size was known.
 */
export function writeResultTooLargeRefusal(writer: ByteWriter, size: number | "more"): void {
  const bytes = size === "more" ? `more than ${WRITTEN_BYTES_MAX}` : size
  writeRefusedOutcome(
    writer,
    "ResultTooLarge",
    `the command was executed, but its result of ${bytes} bytes is over the limit of ${RESULT_BYTES_MAX} bytes`,
  )
}

/**
 * Writes a command's return value, or a refusal if it is too large or not plain data. Rethrows other errors,
 * such as one from a getter in the value.
 */
export function writeOutcomeForReturnValue(writer: ByteWriter, value: unknown, form?: ValueForm): void {
  const start = writer.length
  writer.setLimit(WRITTEN_BYTES_MAX)
  try {
    writeReturnedOutcome(writer, value, form)
    writer.setLimit()
  } catch (cause) {
    writer.setLimit()
    writer.truncate(start)
    if (cause instanceof TooLong) return writeResultTooLargeRefusal(writer, "more")
    if (!(cause instanceof Unsupported)) throw cause
    writeRefusedOutcome(writer, "ResultUnsupported", `the command was executed, but its ${cause.message}`)
  }
}

/**
 * Writes the outcome for an error that a command threw. Returns `"uncaught"` if it is not an ActorError,
 * which most likely indicates a bug. Throws only if reading the error overflows the stack.
 */
export function writeOutcomeForError(
  writer: ByteWriter,
  error: unknown,
  form?: ValueForm,
): "refusal" | "uncaught" {
  const start = writer.length
  writer.setLimit(WRITTEN_BYTES_MAX)
  try {
    const isMeant = isActorError(error)
    const code = String(isMeant ? error.code : error instanceof Error ? error.name : "NonError")
    const data = isMeant ? error.data : null
    writeThrownErrorOutcome(writer, code, data, form)
    // A command may pass on the exception of another that it has called.
    if ((isMeant && !error.isException) === isException({ code, data })) markError(writer, start)
    writer.setLimit()
    return isMeant ? "refusal" : "uncaught"
  } catch (cause) {
    writer.setLimit()
    writer.truncate(start)
    if (cause instanceof TooLong) {
      writeResultTooLargeRefusal(writer, "more")
      return "refusal"
    }
    rethrowOverflow(cause, form)
    const what = cause instanceof Unsupported ? cause.message : "code, data or name cannot be read"
    writeRefusedOutcome(writer, "ResultUnsupported", `the command threw an error whose ${what}`)
    return "refusal"
  }
}

/**
 * Whether the error is an ActorError. Checks `_tag` as well as `instanceof`, because an actor module with its
 * own copy of Lockstep throws instances of a different ActorError class.
 */
export function isActorError(error: unknown): error is ActorError {
  return (
    error instanceof ActorError || (error instanceof Error && "_tag" in error && error._tag === "ActorError")
  )
}
