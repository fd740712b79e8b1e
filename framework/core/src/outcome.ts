import { asBuffer, ByteReader, type ByteWriter, Malformed } from "./bytes.ts"
import { type CanonicalValue, decodeFrom, encodeInto, Unsupported } from "./canonical.ts"

/**
 * The result of a command at one log position. Replicas vote on it, and it is identical on all correct
 * replicas. `isUndone` marks a failed command that left no changes.
 */
export type Outcome =
  | { readonly _tag: "Returned"; readonly value: CanonicalValue }
  /**
   * The actor threw. Only the code and data are voted on, because messages and stacks differ between builds.
   */
  | { readonly _tag: "Threw"; readonly code: string; readonly data: CanonicalValue; readonly isUndone?: true }
  /** The framework refused the command, by a rule that every replica applies identically. */
  | {
      readonly _tag: "Refused"
      readonly reason: RefusalReason
      readonly detail: string
      readonly isUndone?: true
    }

const REFUSALS = [
  "UnknownActor",
  "UnknownMethod",
  "InvalidArgument",
  "ResultUnsupported",
  "ResultTooLarge",
  "StateUnsupported",
  "QueryChangedState",
  "Nondeterminism",
  "AsyncCommand",
  "SessionExpired",
  "NumberReused",
  "Postponed",
  "Forbidden",
] as const

export type RefusalReason = (typeof REFUSALS)[number]

/** Writes a `Returned` outcome. Throws `Unsupported`, writing nothing, if the value cannot be encoded. */
export function writeReturnedOutcome(writer: ByteWriter, value: unknown): void {
  const start = writer.length
  writer.byte(Kind.Returned)
  try {
    encodeInto(writer, value, "result")
  } catch (cause) {
    writer.truncate(start)
    throw cause
  }
}

/**
 * Writes a `Threw` outcome. Throws `Unsupported`, writing nothing, if `data` cannot be encoded or `code` is
 * not a string.
 */
export function writeThrewOutcome(writer: ByteWriter, code: string, data: unknown): void {
  if (typeof code !== "string") throw new Unsupported("code", `must be a string, but has type ${typeof code}`)
  const start = writer.length
  writer.byte(Kind.Threw)
  try {
    encodeInto(writer, code, "code")
    encodeInto(writer, data, "data")
  } catch (cause) {
    writer.truncate(start)
    throw cause
  }
}

export function writeRefusedOutcome(writer: ByteWriter, reason: RefusalReason, detail: string): void {
  writer.byte(Kind.Refused)
  writer.byte(REFUSALS.indexOf(reason))
  writer.string(detail.toWellFormed())
}

/** Decodes the outcomes of a batch's commands, in order. Throws `Malformed`. */
export function decodeOutcomes(bytes: Uint8Array, count: number): ReadonlyArray<Outcome> {
  const reader = new ByteReader(bytes)
  const outcomes: Array<Outcome> = []
  for (let i = 0; i < count; i++) outcomes.push(readOutcome(reader))
  reader.end()
  return outcomes
}

/** Splits a batch's encoded outcomes into one view per command. Throws `Malformed`. */
export function splitOutcomes(bytes: Uint8Array, count: number): ReadonlyArray<Buffer> {
  const whole = asBuffer(bytes)
  const reader = new ByteReader(bytes)
  const parts: Array<Buffer> = []
  for (let i = 0; i < count; i++) {
    const start = reader.position
    readOutcome(reader)
    parts.push(whole.subarray(start, reader.position))
  }
  reader.end()
  return parts
}

/** Whether an encoded outcome is `Returned`, the common case. Does not decode it. */
export function isSuccessOutcome(bytes: Uint8Array): boolean {
  return bytes[0] === Kind.Returned
}

/**
 * Whether an encoded outcome belongs to a command that ran to completion, even if its result was too large or
 * could not be encoded.
 */
export function isOutcomeOfExecutedCommand(bytes: Uint8Array): boolean {
  const reason = bytes[0] === Kind.Refused ? REFUSALS[bytes[1] ?? 0] : undefined
  return reason === undefined || reason === "ResultTooLarge" || reason === "ResultUnsupported"
}

/** Whether the outcome written at offset `start` is `Returned`. */
export function isSuccessOutcomeAt(writer: ByteWriter, start: number): boolean {
  return writer.at(start) === Kind.Returned
}

/**
 * Whether an executed command's outcome should be cached under its idempotency key. True if the command's
 * changes were kept, or if the command threw an error. False if the framework refused the command and undid
 * it, so that the caller can retry with the same key.
 */
export function shouldCacheOutcomeForIdempotency(bytes: Uint8Array): boolean {
  return bytes[0] !== Kind.Undone || bytes[1] === Kind.Threw
}

/** Marks the last outcome, a failure written at offset `start`, as having left no changes. */
export function markOutcomeRolledBack(writer: ByteWriter, start: number): void {
  const failure = cut(writer, start)
  writer.byte(Kind.Undone)
  writer.raw(failure)
}

/**
 * Makes the writer's last outcome, which starts at offset `start`, readable by older clients. Does nothing if
 * `client` supports outcome format 2. Otherwise converts the outcome to format 1: removes the marker for
 * undone commands, and replaces a `Forbidden` refusal with `InvalidArgument`.
 */
export function downgradeOutcomeForOldClient(
  writer: ByteWriter,
  start: number,
  client: string | undefined,
): void {
  if (client !== undefined && readsFormat2(client)) return
  if (writer.at(start) === Kind.Undone) writer.raw(cut(writer, start).subarray(1))
  else if (writer.at(start) === Kind.Refused && REFUSALS[writer.at(start + 1)] === "Forbidden")
    writer.view()[start + 1] = REFUSALS.indexOf("InvalidArgument")
}

/**
 * Whether the client understands outcome format 2. Such a client has an id that ends in `_<number>`, or in
 * `memory` for the in-memory test client. The id carries this information because older replicas accept any
 * id but would reject a new message field.
 */
function readsFormat2(client: string): boolean {
  return /(_\d+|\bmemory)$/.test(client)
}

function cut(writer: ByteWriter, start: number): Buffer {
  const bytes = Buffer.from(writer.view().subarray(start))
  writer.truncate(start)
  return bytes
}

const Kind = { Returned: 0, Threw: 1, Refused: 2, Undone: 3 } as const

function readOutcome(reader: ByteReader): Outcome {
  const kind = reader.byte()
  if (kind === Kind.Returned) return { _tag: "Returned", value: decodeFrom(reader) }
  if (kind === Kind.Undone) return { ...readFailure(reader.byte(), reader), isUndone: true }
  return readFailure(kind, reader)
}

function readFailure(kind: number, reader: ByteReader): Exclude<Outcome, { readonly _tag: "Returned" }> {
  switch (kind) {
    case Kind.Threw: {
      const code = decodeFrom(reader)
      if (typeof code !== "string") throw new Malformed("the error code in an outcome is not a string")
      return { _tag: "Threw", code, data: decodeFrom(reader) }
    }
    case Kind.Refused: {
      const reason = REFUSALS[reader.byte()]
      if (reason === undefined)
        throw new Malformed(
          "an encoded command outcome has an unknown code for the reason why the command was refused",
        )
      return { _tag: "Refused", reason, detail: reader.string() }
    }
    default:
      throw new Malformed(`unknown outcome kind ${kind}`)
  }
}
