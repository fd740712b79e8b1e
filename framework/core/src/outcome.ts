import { asBuffer, ByteReader, ByteWriter, Malformed } from "./bytes.ts"
import { type CanonicalValue, decodeFrom, encodeInto, Unsupported, bareFormOf } from "./canonical.ts"
import type { ValueForm } from "./canonical/value-class.ts"
import { wireTagsIn } from "./canonical/wire-tags.ts"

/**
 * The result of executing one command. All correct replicas compute the same outcome, and clients compare the
 * replicas' outcomes. `isUndone` is true if the command failed and left no changes.
 */
export type Outcome =
  | { readonly _tag: "Returned"; readonly value: CanonicalValue }
  /**
   * The actor's method threw an error. The outcome holds only the error's code and data. Replicas must
   * produce identical outcomes, and error messages and stack traces differ between builds of the application.
   */
  | {
      readonly _tag: "Threw"
      readonly code: string
      readonly data: CanonicalValue
      readonly isUndone?: true
      /** Set only in a marked outcome. Read it with {@link isException}. */
      readonly isException?: boolean
    }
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
  "Throttled",
  "Backlogged",
  "Stuck",
  "Moved",
] as const

export type RefusalReason = (typeof REFUSALS)[number]

const DEFECTS: ReadonlySet<string> = new Set<RefusalReason>([
  "ResultUnsupported",
  "ResultTooLarge",
  "StateUnsupported",
  "QueryChangedState",
  "Nondeterminism",
  "AsyncCommand",
  "Stuck",
])

/** Whether a refusal with this reason reports a defect of the class. User code may throw the same codes. */
export function isDefect(reason: string): boolean {
  return DEFECTS.has(reason)
}

/**
 * Whether a thrown error is an exception, and not an ActorError. An outcome has a mark exactly if the default for
 * its code and data would be wrong.
 */
export function isException(error: {
  readonly code: string
  readonly data: unknown
  readonly isException?: boolean
}): boolean {
  return error.isException ?? (error.data === null && /(?:Error|Exception|^Unsupported)$/.test(error.code))
}

/** Marks the thrown error at offset `start`, which inverts the default of {@link isException}. */
export function markError(writer: ByteWriter, start: number): void {
  writer.view()[start] = Kind.Marked
}

/** Reverses {@link withoutErrorMark}. */
export function withErrorMark(bytes: Uint8Array): Uint8Array {
  const at = bytes[0] === Kind.Undone ? 1 : 0
  return bytes[at] === Kind.Threw ? bytes.with(at, Kind.Marked) : bytes
}

/** Returns an outcome without the mark of `markError`. */
export function withoutErrorMark(bytes: Uint8Array): Uint8Array {
  const at = bytes[0] === Kind.Undone ? 1 : 0
  return bytes[at] === Kind.Marked ? bytes.with(at, Kind.Threw) : bytes
}

/**
 * Writes the outcome of a command that returned `value`. If the value cannot be encoded, writes nothing and
 * throws `Unsupported`.
 */
export function writeReturnedOutcome(writer: ByteWriter, value: unknown, form?: ValueForm): void {
  const start = writer.length
  writer.byte(Kind.Returned)
  try {
    encodeInto(writer, value, "result", form)
  } catch (cause) {
    writer.truncate(start)
    throw cause
  }
}

/**
 * Writes the outcome of a command that threw an error. If `data` cannot be encoded or `code` is not a string,
 * writes nothing and throws `Unsupported`.
 */
export function writeThrownErrorOutcome(
  writer: ByteWriter,
  code: string,
  data: unknown,
  form?: ValueForm,
): void {
  if (typeof code !== "string") throw new Unsupported("code", `must be a string, but has type ${typeof code}`)
  const start = writer.length
  writer.byte(Kind.Threw)
  try {
    encodeInto(writer, code, "code")
    encodeInto(writer, data, "data", form)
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

export function encodeRefusedOutcome(reason: RefusalReason, detail: string): Buffer {
  const writer = new ByteWriter(256)
  writeRefusedOutcome(writer, reason, detail)
  return writer.take()
}

/** Decodes the outcomes of a batch's commands, in order, each with the value classes of its call. Throws `Malformed`. */
export function decodeOutcomes(
  bytes: Uint8Array,
  count: number,
  calls?: ReadonlyArray<{ readonly form?: ValueForm } | undefined>,
): ReadonlyArray<Outcome> {
  const reader = new ByteReader(bytes)
  const outcomes: Array<Outcome> = []
  for (let i = 0; i < count; i++) outcomes.push(readOutcome(reader, calls?.[i]?.form))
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

/** Whether an encoded outcome says that its command was rolled back. */
export function isRolledBackOutcome(bytes: Uint8Array): boolean {
  return bytes[0] === Kind.Undone
}

/** Returns the reason of an encoded refusal that was not rolled back. A thrown error has none, whatever its code. */
export function refusalReasonOf(bytes: Uint8Array): RefusalReason | undefined {
  return bytes[0] === Kind.Refused ? REFUSALS[bytes[1] ?? 0] : undefined
}

/**
 * Whether an encoded outcome belongs to a command that ran to completion, even if its result was too large or
 * could not be encoded.
 */
export function isOutcomeOfExecutedCommand(bytes: Uint8Array): boolean {
  const reason = refusalReasonOf(bytes)
  return reason === undefined || reason === "ResultTooLarge" || reason === "ResultUnsupported"
}

/** Whether the outcome at offset `start` in `writer` says that the command returned normally. */
export function isSuccessOutcomeAtOffset(writer: ByteWriter, start: number): boolean {
  return writer.at(start) === Kind.Returned
}

/**
 * Whether an executed command's outcome should be cached under the command's idempotency key. Returns true if
 * the command's changes were kept, or if the command threw an error. Returns false if Lockstep refused the
 * command and rolled it back. The caller can then retry with the same key.
 */
export function shouldCacheOutcomeForIdempotency(bytes: Uint8Array): boolean {
  return bytes[0] !== Kind.Undone || bytes[1] !== Kind.Refused
}

/**
 * Marks a failed command's outcome as rolled back, which tells the client that the command left no changes.
 * The outcome must be the last one in `writer`, and start at offset `start`.
 */
export function markOutcomeRolledBack(writer: ByteWriter, start: number): void {
  const failure = cut(writer, start)
  writer.byte(Kind.Undone)
  writer.raw(failure)
}

/** Returns an outcome with its result or data in the bare form. Throws Malformed. */
export function bareOutcomeOf(outcome: Uint8Array): Uint8Array {
  if (!hasWireTags(outcome)) return outcome
  const start = treesStartOf(outcome)
  return Buffer.concat([outcome.subarray(0, start), bareFormOf(outcome.subarray(start))])
}

/** Whether only a reader of the wire form can decode an outcome. */
export function hasWireTags(outcome: Uint8Array): boolean {
  return wireTagsIn(new ByteReader(outcome, treesStartOf(outcome))) !== "none"
}

function treesStartOf(outcome: Uint8Array): number {
  const kindAt = outcome[0] === Kind.Undone ? 1 : 0
  return outcome[kindAt] === Kind.Refused ? outcome.length : kindAt + 1
}

function cut(writer: ByteWriter, start: number): Buffer {
  const bytes = Buffer.from(writer.view().subarray(start))
  writer.truncate(start)
  return bytes
}

const Kind = { Returned: 0, Threw: 1, Refused: 2, Undone: 3, Marked: 4 } as const

function readOutcome(reader: ByteReader, form?: ValueForm): Outcome {
  const kind = reader.byte()
  if (kind === Kind.Returned) return { _tag: "Returned", value: decodeFrom(reader, form) }
  if (kind === Kind.Undone) return { ...readFailure(reader.byte(), reader, form), isUndone: true }
  return readFailure(kind, reader, form)
}

function readFailure(
  kind: number,
  reader: ByteReader,
  form?: ValueForm,
): Exclude<Outcome, { readonly _tag: "Returned" }> {
  switch (kind) {
    case Kind.Threw:
    case Kind.Marked: {
      const code = decodeFrom(reader)
      if (typeof code !== "string") throw new Malformed("the error code in an outcome is not a string")
      const threw = { _tag: "Threw", code, data: decodeFrom(reader, form) } as const
      return kind === Kind.Marked ? { ...threw, isException: !isException(threw) } : threw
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
