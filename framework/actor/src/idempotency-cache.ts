import {
  asBuffer,
  ByteReader,
  ByteWriter,
  type CanonicalValue,
  copyString,
  decodeOutcomes,
  encodeRefusedOutcome,
  Malformed,
  type PageWriter,
  RESERVED_FIELD,
} from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import {
  type AnswerArchive,
  type ArchivedAnswer,
  archivedSince,
  archivedWithin,
  bytesIn,
  decodeArchive,
  dropArchive,
  encodeArchive,
  findArchived,
  newestMsOf,
  oldestMsOf,
  withAnswers,
} from "./answer-archive.ts"
import type { IdempotentCall } from "./idempotency.ts"

// Replicas vote on the refusal details and the limits in this file. Change them only with `SEMANTICS_VERSION`.

const MIB = 1024 * 1024
const DEFAULT_PERIOD_MS = 24 * 3_600_000
/** The limits of the answers in an actor's row. Lockstep 0.2.0 keeps no others. */
const ROW_KEYS_MAX = 1000
const ROW_BYTES_MAX = MIB
/** A full row shrinks to this share of its limits, so that its archive changes rarely. */
const ROW_SHARE_KEPT = 0.9
const ANSWER_BYTES_MAX = 64 * 1024

/** A row with more answers is encoded from its last encoding, unless more than this many have been added since. */
const PATCHED_ANSWERS = 50
/** Decoding a row takes about as long as searching its bytes this many times. */
const SEARCHES_MAX = 8

/** The budgets of one actor's archive. Only earlier execution rules evict. */
const ARCHIVE_BYTES_MAX = { onDisk: 1024 * MIB, evicting: 128 * MIB, inMemory: 4 * MIB } as const

/** The period, the budget and the storage of one actor's idempotency keys. */
export interface KeyRetention {
  readonly nowMs: number
  readonly periodMs: number
  /** The policy for a full budget: evict the oldest key, or refuse the new one. */
  readonly whenFull: "evict" | "refuse"
  /** See `ActorDefinition.archivesKeys`. An archive that exists is still used. */
  readonly mayBeginArchive: boolean
  readonly archiveBytesMax: number
  readonly pages: PageWriter
}

export function keyRetentionOf(
  { idempotencyPeriodMs, mode, archivesKeys, evictsKeys }: ActorDefinition,
  place: Pick<KeyRetention, "nowMs" | "pages"> & { readonly hasDisk: boolean },
): KeyRetention {
  const { nowMs, pages, hasDisk } = place
  const evicts = evictsKeys && idempotencyPeriodMs === undefined
  const onDisk = evicts ? ARCHIVE_BYTES_MAX.evicting : ARCHIVE_BYTES_MAX.onDisk
  return {
    nowMs,
    periodMs: idempotencyPeriodMs ?? DEFAULT_PERIOD_MS,
    whenFull: evicts ? "evict" : "refuse",
    mayBeginArchive: archivesKeys,
    archiveBytesMax: hasDisk && mode.storage !== "shards" ? onDisk : ARCHIVE_BYTES_MAX.inMemory,
    pages,
  }
}

/** The outcomes of one actor's commands, by idempotency key. The latest are in its row, and the others in its pages. */
export class IdempotencyCache {
  /** The cache as encoded in the row. Undefined if it has changed since it was last encoded. */
  #row: Uint8Array | undefined
  /** The row's outcomes by key, oldest first. Undefined until first use. */
  #answers: Map<string, CachedOutcome> | undefined
  #bytes = 0
  #archive: AnswerArchive | undefined
  /** The last encoding of `#answers`, and the changes at its two ends since. */
  #patch: AnswersPatch | undefined
  #searches = 0

  /** Throws Malformed. */
  constructor(row?: Uint8Array) {
    this.#row = row
    if (row?.[0] === 0) this.#archive = decodeArchive(readAnswer(new ByteReader(row))[1].callDigest)
  }

  /**
   * Removes the cache from a row's fields and returns it. Returns undefined if the actor has no cached
   * outcomes.
   */
  static takeFrom(fields: { readonly [field: string]: CanonicalValue }): IdempotencyCache | undefined {
    const row = fields[RESERVED_FIELD]
    if (!(row instanceof Uint8Array)) return undefined
    Reflect.deleteProperty(fields, RESERVED_FIELD)
    return new IdempotencyCache(row)
  }

  get encoded(): Uint8Array {
    // A primary encodes the row after every batch. That costs only copies of bytes, besides the batch's own answers.
    if (this.#row !== undefined) return this.#row
    const parts = this.#patch === undefined ? partsOf(this.#all) : patched(this.#patch)
    this.#patch = this.#all.size > PATCHED_ANSWERS ? { parts, added: [], removed: [] } : undefined
    return (this.#row = new Uint8Array(writeAnswers(parts, this.#archive)))
  }

  /** Throws Malformed. Only a cache that no replica has written needs this check. */
  checkOutcomes(): void {
    if (this.#archive !== undefined) throw new Malformed("the idempotency keys point to pages")
    for (const { outcome } of this.#all.values()) decodeOutcomes(outcome, 1)
  }

  /** Removes the expired entries. Returns the time at which the last entry expires, if any remain. */
  removeExpired(retention: KeyRetention): number | undefined {
    this.#patch = undefined
    this.#expireArchive(retention)
    let newestMs = this.#archive && newestMsOf(this.#archive)
    for (const [key, { atMs }] of this.#all)
      if (isExpired(atMs, retention)) this.#delete(key)
      else newestMs = Math.max(newestMs ?? 0, atMs)
    this.#row = undefined
    return newestMs === undefined ? undefined : newestMs + retention.periodMs
  }

  /** Deletes the pages of a cache that is discarded. */
  drop(pages: PageWriter): void {
    if (this.#archive !== undefined) dropArchive(this.#archive, pages)
  }

  /**
   * Looks up the call's idempotency key. Returns the cached outcome if the same call was made before, and an
   * encoded refusal if the key was used by another caller or for a different call. Returns undefined if the key is
   * unknown or expired, in which case the call must be executed. `isEquivalent` judges an earlier call with another
   * digest.
   */
  outcomeOf(
    { key, digest: requestedDigest, passed, owner }: IdempotentCall,
    retention: KeyRetention,
    isEquivalent?: (digest: string) => boolean,
  ): Uint8Array | undefined {
    const answer = this.#find(key, retention)
    if (answer === undefined || isExpired(answer.atMs, retention)) return undefined
    if (owner !== undefined && answer.owner !== undefined && answer.owner !== owner)
      return encodeRefusedOutcome(
        "InvalidArgument",
        `the idempotency key ${JSON.stringify(key)} was already used by another caller: use a different key, or set idempotencyKeys: "shared" in @Replicated`,
      )
    if (passed !== undefined && answer.passed === passed) return answer.outcome
    if (answer.callDigest === requestedDigest || isEquivalent?.(answer.callDigest) === true)
      return answer.outcome
    return encodeRefusedOutcome(
      "InvalidArgument",
      `the idempotency key ${JSON.stringify(key)} was used for another call, with another method or other arguments: give each call its own`,
    )
  }

  /** Whether a new key must be refused, because no earlier one may go. */
  isFull(retention: KeyRetention): boolean {
    if (retention.whenFull === "evict") return false
    const archive = this.#archive
    if (archive !== undefined)
      return bytesIn(archive) >= retention.archiveBytesMax && !isExpired(oldestMsOf(archive), retention)
    const oldest = retention.mayBeginArchive ? undefined : this.#all.values().next().value
    return oldest !== undefined && this.#bytes >= ROW_BYTES_MAX && !isExpired(oldest.atMs, retention)
  }

  /** Caches the outcome of a call that was just executed, and removes expired entries. */
  add(
    { key, digest: callDigest, passed, owner }: IdempotentCall,
    outcomeBytes: Uint8Array,
    retention: KeyRetention,
  ): void {
    const [all, { nowMs, pages }] = [this.#all, retention]
    this.#row = undefined
    if (all.has(key) || this.#patch?.added.length === PATCHED_ANSWERS) this.#patch = undefined
    this.#delete(key)
    const outcome =
      outcomeBytes.length > ANSWER_BYTES_MAX ? tooLarge(outcomeBytes.length) : new Uint8Array(outcomeBytes)
    const added = [copyString(key), { callDigest, passed, outcome, atMs: Math.floor(nowMs), owner }] as const
    all.set(...added)
    this.#patch?.added.push(added)
    this.#bytes += key.length + outcome.length
    this.#expireArchive(retention)
    if (this.#archive === undefined && !retention.mayBeginArchive) {
      this.#takeOldest(retention, retention.whenFull === "evict" ? 1 : Number.POSITIVE_INFINITY)
      return
    }
    const moved = this.#takeOldest(retention, this.#exceeds(1) ? ROW_SHARE_KEPT : 1)
    if (moved.length === 0) return
    this.#archive = withAnswers(this.#archive, pages, moved.map(archivedAnswerOf))
    if (retention.whenFull === "evict")
      this.#archive = archivedWithin(this.#archive, pages, retention.archiveBytesMax)
  }

  /** Removes the row's first entries while they are expired or exceed a share of its limits. Returns the unexpired ones. */
  #takeOldest(retention: KeyRetention, share: number): ReadonlyArray<KeyedOutcome> {
    const taken: Array<KeyedOutcome> = []
    for (const entry of this.#all) {
      if (!isExpired(entry[1].atMs, retention)) {
        if (!this.#exceeds(share)) break
        taken.push(entry)
      }
      this.#delete(entry[0])
      this.#patch?.removed.push(entry)
    }
    return taken
  }

  #exceeds(share: number): boolean {
    return this.#all.size > share * ROW_KEYS_MAX || this.#bytes > share * ROW_BYTES_MAX
  }

  #expireArchive({ pages, nowMs, periodMs }: KeyRetention): void {
    this.#archive &&= archivedSince(this.#archive, pages, Math.floor(nowMs - periodMs) + 1)
  }

  #find(key: string, { pages }: KeyRetention): CachedOutcome | undefined {
    // A search of the bytes spares decoding the row for a new key.
    const mayHave =
      this.#answers !== undefined ||
      ++this.#searches > SEARCHES_MAX ||
      (this.#row !== undefined && asBuffer(this.#row).includes(key))
    const recent = mayHave ? this.#all.get(key) : undefined
    const archived = recent === undefined && this.#archive && findArchived(this.#archive, pages, key)
    return archived ? readAnswers(archived).get(key) : recent
  }

  get #all(): Map<string, CachedOutcome> {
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

interface CachedOutcome {
  /** The digest of the call's method name and arguments. */
  readonly callDigest: string
  /** See `IdempotentCall.passed`. */
  readonly passed?: string | undefined
  readonly outcome: Uint8Array
  readonly atMs: number
  readonly owner?: string | undefined
}

type KeyedOutcome = readonly [key: string, answer: CachedOutcome]

/**
 * The key of the special entries, which is no valid idempotency key. A first one points to the archive, in place of its
 * digest. A last one records which caller owns each key. Lockstep 0.2.0 skips the first, and earlier versions keep the
 * last like any other entry. The last one also has each `passed`, under a time that is 1 ms later than its answer's.
 * Lockstep 0.3.0 ignores a record with another time, so it can still read the row.
 */
const SPECIAL = ""

/** The encoded entries of some answers, and their records in the last special entry. */
interface AnswerParts {
  readonly entries: Uint8Array
  readonly notes: Uint8Array
  /** The time of the last answer that has a note. */
  readonly notedMs: number
}

/** Answers are `added` at the end, and `removed` from the start. */
interface AnswersPatch {
  readonly parts: AnswerParts
  readonly added: Array<KeyedOutcome>
  readonly removed: Array<KeyedOutcome>
}

/** A new writer for each answer would cost more than its encoding. */
const scratch = { entries: new ByteWriter(), notes: new ByteWriter() }

function partsOf(answers: Iterable<KeyedOutcome>): AnswerParts {
  const { entries, notes } = scratch
  entries.reset()
  notes.reset()
  let notedMs = 0
  for (const [key, answer] of answers) {
    writeAnswer(entries, key, answer)
    const { owner, passed, atMs } = answer
    if (owner !== undefined) writeNote(notes, key, atMs, owner)
    if (passed !== undefined) writeNote(notes, key, atMs + 1, passed)
    if ((owner ?? passed) !== undefined) notedMs = atMs
  }
  return { entries: entries.take(), notes: notes.take(), notedMs }
}

function patched({ parts, added, removed }: AnswersPatch): AnswerParts {
  const [end, start] = [partsOf(added), partsOf(removed)]
  const join = (part: "entries" | "notes"): Uint8Array =>
    Buffer.concat([parts[part], end[part]]).subarray(start[part].length)
  return {
    entries: join("entries"),
    notes: join("notes"),
    notedMs: (end.notes.length > 0 ? end : parts).notedMs,
  }
}

/** The result is valid until the next encoding. */
function writeAnswers({ entries, notes, notedMs }: AnswerParts, archive?: AnswerArchive): Buffer {
  const writer = scratch.entries
  writer.reset()
  if (archive !== undefined)
    writeAnswer(writer, SPECIAL, { callDigest: encodeArchive(archive), outcome: new Uint8Array(), atMs: 0 })
  writer.raw(entries)
  if (notes.length > 0) writeAnswer(writer, SPECIAL, { callDigest: "", outcome: notes, atMs: notedMs })
  return writer.view()
}

function writeNote(writer: ByteWriter, key: string, atMs: number, text: string): void {
  writer.string(key)
  writer.varint(atMs)
  writer.string(text)
}

function writeAnswer(writer: ByteWriter, key: string, { callDigest, outcome, atMs }: CachedOutcome): void {
  writer.string(key)
  writer.string(callDigest)
  writer.bytes(outcome)
  writer.varint(atMs)
}

function archivedAnswerOf(entry: KeyedOutcome): ArchivedAnswer {
  return { key: entry[0], atMs: entry[1].atMs, text: writeAnswers(partsOf([entry])).toString("latin1") }
}

function readAnswer(reader: ByteReader): KeyedOutcome {
  return [reader.string(), { callDigest: reader.string(), outcome: reader.bytes(), atMs: reader.varint() }]
}

function readAnswers(row: Uint8Array): Map<string, CachedOutcome> {
  const answers = new Map<string, CachedOutcome>()
  for (const reader = new ByteReader(row); reader.remaining > 0;) answers.set(...readAnswer(reader))
  const owners = new ByteReader(answers.get(SPECIAL)?.outcome ?? new Uint8Array())
  answers.delete(SPECIAL)
  while (owners.remaining > 0) {
    const [key, atMs, text] = [owners.string(), owners.varint(), owners.string()]
    const answer = answers.get(key)
    if (answer?.atMs === atMs) answers.set(key, { ...answer, owner: text })
    else if (answer?.atMs === atMs - 1) answers.set(key, { ...answer, passed: text })
  }
  return answers
}

function isExpired(atMs: number, { nowMs, periodMs }: KeyRetention): boolean {
  return nowMs - atMs >= periodMs
}

function tooLarge(size: number): Uint8Array {
  return encodeRefusedOutcome(
    "ResultTooLarge",
    `the command was executed, and is not executed again; its result of ${size} bytes is not remembered, because that is over the limit of ${ANSWER_BYTES_MAX} bytes`,
  )
}
