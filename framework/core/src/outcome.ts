import { asBuffer, ByteReader, type ByteWriter, Malformed } from "./bytes.ts"
import { type Canonical, decodeFrom, encodeInto, Unsupported } from "./canonical.ts"

/** What a command came to, at one log position: the same on every correct replica, and what replicas vote on. `isUndone`: the command failed, and left no change. */
export type Outcome =
  | { readonly _tag: "Returned"; readonly value: Canonical }
  /** The actor threw. Code and data are voted on; messages and stacks are not, they differ between builds. */
  | { readonly _tag: "Threw"; readonly code: string; readonly data: Canonical; readonly isUndone?: true }
  /** The framework refused, by a rule that every replica applies alike. */
  | { readonly _tag: "Refused"; readonly reason: Refusal; readonly detail: string; readonly isUndone?: true }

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

export type Refusal = (typeof REFUSALS)[number]

/** Throws `Unsupported` (and writes nothing) for a value without canonical bytes. */
export function writeReturned(writer: ByteWriter, value: unknown): void {
  const start = writer.length
  writer.byte(Kind.Returned)
  try {
    encodeInto(writer, value, "result")
  } catch (cause) {
    writer.truncate(start)
    throw cause
  }
}

/** Throws `Unsupported` (and writes nothing) for data without canonical bytes, and for a code that is no text after all. */
export function writeThrew(writer: ByteWriter, code: string, data: unknown): void {
  if (typeof code !== "string") throw new Unsupported("code", `is a ${typeof code}, and not a text`)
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

export function writeRefused(writer: ByteWriter, reason: Refusal, detail: string): void {
  writer.byte(Kind.Refused)
  writer.byte(REFUSALS.indexOf(reason))
  writer.string(detail.toWellFormed())
}

/** The outcomes of a batch's commands, in order. Throws `Malformed`. */
export function decodeOutcomes(bytes: Uint8Array, count: number): ReadonlyArray<Outcome> {
  const reader = new ByteReader(bytes)
  const outcomes: Array<Outcome> = []
  for (let i = 0; i < count; i++) outcomes.push(readOutcome(reader))
  reader.end()
  return outcomes
}

/** The bytes of each of them, in order: views. Throws `Malformed`. */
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

/** Whether these are the bytes of an outcome that is a command's result: most are, and need not be decoded to know that. */
export function isReturned(bytes: Uint8Array): boolean {
  return bytes[0] === Kind.Returned
}

/** Whether these are the bytes of an outcome whose command was executed to its end, though its result may have been refused. */
export function isExecuted(bytes: Uint8Array): boolean {
  const reason = bytes[0] === Kind.Refused ? REFUSALS[bytes[1] ?? 0] : undefined
  return reason === undefined || reason === "ResultTooLarge" || reason === "ResultUnsupported"
}

/** Whether the outcome that begins at `start` is a result. */
export function isReturnedAt(writer: ByteWriter, start: number): boolean {
  return writer.at(start) === Kind.Returned
}

/**
 * Whether an idempotency key remembers this outcome of a command that ran: always if its changes stay, and
 * also if it threw. After any other failure, the corrected command may use the same key.
 */
export function isRemembered(bytes: Uint8Array): boolean {
  return bytes[0] !== Kind.Undone || bytes[1] === Kind.Threw
}

/** Marks the last outcome, a failure that begins at `start`, as having left no change. */
export function markUndone(writer: ByteWriter, start: number): void {
  const failure = cut(writer, start)
  writer.byte(Kind.Undone)
  writer.raw(failure)
}

/**
 * Rewrites the last outcome, which begins at `start`, in format 1 unless the client reads format 2. Format 2
 * adds the mark of undone commands and the refusal `Forbidden`.
 */
export function downgradeOutcome(writer: ByteWriter, start: number, client: string | undefined): void {
  if (client !== undefined && readsFormat2(client)) return
  if (writer.at(start) === Kind.Undone) writer.raw(cut(writer, start).subarray(1))
  else if (writer.at(start) === Kind.Refused && REFUSALS[writer.at(start + 1)] === "Forbidden")
    writer.view()[start + 1] = REFUSALS.indexOf("InvalidArgument")
}

/** A client says so in its id, because replicas of earlier releases accept any id but no new field. A group in memory has the client `memory`. */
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
      if (typeof code !== "string") throw new Malformed("the code of an error is a text")
      return { _tag: "Threw", code, data: decodeFrom(reader) }
    }
    case Kind.Refused: {
      const reason = REFUSALS[reader.byte()]
      if (reason === undefined) throw new Malformed("no such refusal")
      return { _tag: "Refused", reason, detail: reader.string() }
    }
    default:
      throw new Malformed(`no outcome is of kind ${kind}`)
  }
}
