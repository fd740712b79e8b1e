import {
  ByteReader,
  ByteWriter,
  bytesOf,
  type Canonical,
  decode,
  digest,
  encode,
  InvalidArgument,
  ownText,
  type Slice,
  sliceOf,
  Unsupported,
  writeRefused,
} from "@lockstep/core"
import type { ActorDefinition, Member } from "./actor-class.ts"

// A call with an idempotency key has { args, key } in the place of its list of arguments. The actor remembers what it came to, in a field of its row that its
// class does not see, and that changes with the command or not at all. So neither sessions nor protocols know of it.

/** Characters of a key, at most. */
const KEY_LENGTH_MAX = 255
const REMEMBERED_MS = 24 * 3_600_000
/** Of one actor. */
const KEYS_MAX = 1000
/** Of one actor's keys and answers. */
const ANSWERS_BYTES_MAX = 1024 * 1024
const ANSWER_BYTES_MAX = 64 * 1024

/** The field of a row. */
const FIELD = "lockstep/answers"

/** A command that its caller may ask for again. */
export interface KeyedCall {
  readonly args: Array<unknown>
  readonly key: string
  /** Names the method and the arguments. It only has to find mistakes, and each key of each actor has one, so it is short. */
  readonly digest: string
  /** The caller that the key is to belong to; undefined if keys are shared or callers have no names. */
  readonly owner?: string | undefined
}

/** The `owner` of a call's key. */
export function keyOwnerOf(
  { idempotencyKeys }: ActorDefinition,
  callerName: string | undefined,
): string | undefined {
  return idempotencyKeys === "shared" ? undefined : callerName
}

/** Throws {@link InvalidArgument}. */
export function checkKey(target: string, key: unknown): void {
  if (!isKey(key))
    throw new InvalidArgument(target, `an idempotency key is a text of 1 to ${KEY_LENGTH_MAX} characters`)
}

/** These arguments, as a call with a key has them. Throws {@link InvalidArgument}. */
export function withKey({ target }: Member, args: Slice, key: string): Slice {
  try {
    return sliceOf(encode({ args: decode(bytesOf(args)), key }, "call"))
  } catch (cause) {
    if (cause instanceof Unsupported) throw new InvalidArgument(target, cause.message) // a level deeper than without a key
    throw cause
  }
}

/** Undefined for what is no call with a key. */
export function readKeyedCall({ name }: Member, sent: Canonical): KeyedCall | undefined {
  if (typeof sent !== "object" || sent === null || !("args" in sent) || !("key" in sent)) return undefined
  const { args, key } = sent
  if (!Array.isArray(args) || !isKey(key) || Object.keys(sent).length !== 2) return undefined
  return { args, key, digest: digest(encode([name, args])).slice(0, 16) }
}

export function argumentsOf(call: Array<unknown> | KeyedCall): Array<unknown> {
  return Array.isArray(call) ? call : call.args
}

/** What an actor remembers of calls with a key. */
export class Answers {
  /** As the row has them. Undefined where there are others since. */
  #row: Uint8Array | undefined
  /** By key, the oldest first. Undefined where nobody has asked yet. */
  #answers: Map<string, Answer> | undefined
  #bytes = 0

  constructor(row?: Uint8Array) {
    this.#row = row
  }

  /** Takes them out of the fields of a row; undefined where no key was used. */
  static takeFrom(fields: { readonly [field: string]: Canonical }): Answers | undefined {
    const row = fields[FIELD]
    if (!(row instanceof Uint8Array)) return undefined
    Reflect.deleteProperty(fields, FIELD)
    return new Answers(row)
  }

  /** The fields of the actor's row. A release that does not know of answers appends new fields, so these stand before all. */
  fieldsWith(actor: object): object {
    // a primary makes a row after each batch: answers that are the same are one copy of bytes then
    const row = (this.#row ??= writeAnswers(this.#all))
    return Object.defineProperties({ [FIELD]: row }, Object.getOwnPropertyDescriptors(actor))
  }

  /** Writes what the call came to when it was executed, or why it is none that can be asked for again. False where it is to be executed. */
  write(writer: ByteWriter, { key, digest: asked, owner }: KeyedCall, nowMs: number): boolean {
    const answer = this.#all.get(key)
    if (answer === undefined || isOver(answer, nowMs)) return false
    if (owner !== undefined && answer.owner !== undefined && answer.owner !== owner)
      writeRefused(
        writer,
        "InvalidArgument",
        `the idempotency key ${JSON.stringify(key)} belongs to another caller: use another key, or give the class idempotencyKeys: "shared"`,
      )
    else if (answer.called === asked) writer.raw(answer.outcome)
    else
      writeRefused(
        writer,
        "InvalidArgument",
        `the idempotency key ${JSON.stringify(key)} was used for another call, with another method or other arguments: give each call its own`,
      )
    return true
  }

  /** The call was executed now, and came to this. */
  add({ key, digest: called, owner }: KeyedCall, came: Uint8Array, nowMs: number): void {
    const all = this.#all
    this.#row = undefined
    this.#delete(key)
    const outcome = came.length > ANSWER_BYTES_MAX ? tooLarge(came.length) : new Uint8Array(came)
    all.set(ownText(key), { called, outcome, atMs: Math.floor(nowMs), owner })
    this.#bytes += key.length + outcome.length
    for (const [oldest, answer] of all) {
      const isFull = all.size > KEYS_MAX || this.#bytes > ANSWERS_BYTES_MAX
      if (!isFull && !isOver(answer, nowMs)) return
      this.#delete(oldest)
    }
  }

  get #all(): Map<string, Answer> {
    if (this.#answers !== undefined) return this.#answers
    this.#answers = readAnswers(this.#row ?? new Uint8Array())
    for (const [key, { outcome }] of this.#answers) this.#bytes += key.length + outcome.length
    return this.#answers
  }

  #delete(key: string): void {
    const answer = this.#all.get(key)
    if (answer === undefined) return
    this.#all.delete(key)
    this.#bytes -= key.length + answer.outcome.length
  }
}

interface Answer {
  /** The digest of the call. */
  readonly called: string
  readonly outcome: Uint8Array
  readonly atMs: number
  readonly owner?: string | undefined
}

/**
 * The owners of keys are stored as a last answer under this key, which no call can have. So a release that
 * does not know of owners reads the row, and keeps them.
 */
const OWNERS = ""

function writeAnswers(answers: ReadonlyMap<string, Answer>): Uint8Array {
  const [writer, owners] = [new ByteWriter(), new ByteWriter()]
  let latestMs = 0
  for (const [key, answer] of answers) {
    writeAnswer(writer, key, answer)
    if (answer.owner === undefined) continue
    owners.string(key)
    owners.varint(answer.atMs)
    owners.string(answer.owner)
    latestMs = answer.atMs
  }
  if (owners.length > 0) writeAnswer(writer, OWNERS, { called: "", outcome: owners.view(), atMs: latestMs })
  return new Uint8Array(writer.view())
}

function writeAnswer(writer: ByteWriter, key: string, { called, outcome, atMs }: Answer): void {
  writer.string(key)
  writer.string(called)
  writer.bytes(outcome)
  writer.varint(atMs)
}

function readAnswers(row: Uint8Array): Map<string, Answer> {
  const answers = new Map<string, Answer>()
  const reader = new ByteReader(row)
  while (reader.remaining > 0)
    answers.set(reader.string(), { called: reader.string(), outcome: reader.bytes(), atMs: reader.varint() })
  const owners = new ByteReader(answers.get(OWNERS)?.outcome ?? new Uint8Array())
  answers.delete(OWNERS)
  while (owners.remaining > 0) {
    const [key, atMs, owner] = [owners.string(), owners.varint(), owners.string()]
    const answer = answers.get(key)
    if (answer?.atMs === atMs) answers.set(key, { ...answer, owner })
  }
  return answers
}

function isOver({ atMs }: Answer, nowMs: number): boolean {
  return nowMs - atMs >= REMEMBERED_MS
}

function isKey(key: unknown): key is string {
  return typeof key === "string" && key.length > 0 && key.length <= KEY_LENGTH_MAX && key.isWellFormed()
}

function tooLarge(size: number): Uint8Array {
  const writer = new ByteWriter(256)
  writeRefused(
    writer,
    "ResultTooLarge",
    `the command was executed, and is not executed again; its result of ${size} bytes is not remembered, because that is over the limit of ${ANSWER_BYTES_MAX} bytes`,
  )
  return writer.take()
}
