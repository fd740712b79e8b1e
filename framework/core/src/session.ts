import { ByteReader, ByteWriter, ownBytes, ownCopyOf } from "./bytes.ts"
import { ClientId, type Digest, SessionId } from "./ids.ts"
import { invariant } from "./invariant.ts"
import { readDigest } from "./vote.ts"

/**
 * The result of a batch's first execution. A retry of the batch gets this result and is not executed again.
 */
export interface StoredBatchResult {
  readonly seq: number
  readonly chain: Digest
  readonly session: SessionId
  /** The sequence number of the batch's first command. */
  readonly number: number
  readonly count: number
  /** The encoded outcomes of all commands in the batch. */
  readonly outcomes: Buffer
}

/** The session table's verdict on an incoming batch: new, a duplicate, or invalid. */
export type BatchDeduplicationResult =
  /** The batch is new. Execute it, then `record` its result. */
  | { readonly _tag: "Fresh" }
  | { readonly _tag: "Answered"; readonly answer: StoredBatchResult }
  /** The batch was executed, and the client has acknowledged its result. */
  | { readonly _tag: "Settled" }
  /**
   * The client's session, or the batch's stored result, was evicted from the table. The batch may or may not
   * have been executed.
   */
  | { readonly _tag: "Expired" }
  /** The batch's command numbers overlap those of a different batch, which indicates a broken client. */
  | { readonly _tag: "Overlapping" }

export interface SessionLimits {
  /**
   * Maximum number of client sessions per partition. Beyond this limit, the session whose latest log entry is
   * oldest is evicted.
   */
  readonly sessionsMax: number
  /**
   * Approximate limit on the bytes of command outcomes that a replica retains for one session. At the limit,
   * the replica postpones that session's commands until the client acknowledges earlier results.
   */
  readonly answerBytesMax: number
  /** Maximum number of batch results retained per session. The oldest is evicted first. */
  readonly answersMax: number
  /**
   * Approximate limit on the memory for all sessions' results. Results of the least recently used session are
   * evicted first.
   */
  readonly answerBytesTotalMax: number
}

/** Estimated memory per batch result, excluding its outcome bytes. */
const ANSWER_OVERHEAD_BYTES = 384

/**
 * Limit on the total size of one batch's outcomes. Once it is reached, the batch's remaining commands are not
 * executed and get a `Postponed` refusal, so that the client sends them again.
 */
export const BATCH_OUTCOME_BYTES_MAX = 1024 * 1024

export const SESSION_LIMITS: SessionLimits = {
  sessionsMax: 10_000,
  answerBytesMax: 8 * 1024 * 1024,
  answersMax: 1024,
  answerBytesTotalMax: 256 * 1024 * 1024,
}

/**
 * Ensures that a batch of commands is executed only once, even if the client resends it. For each client
 * session, the table records the executed batches and their results.
 *
 * The table is part of the replicated state. Eviction therefore depends on log positions and never on a
 * clock. (Ongaro, Consensus: Bridging Theory and Practice, section 6.3.)
 */
export class SessionTable {
  readonly #limits: SessionLimits
  /** Sessions, least recently used first. */
  readonly #sessions = new Map<SessionId, Session>()
  /** Sessions changed since the last `takeChanges()`. Undefined if changes are not tracked. */
  #changed: Set<SessionId> | undefined
  #answerBytes = 0

  constructor(limits: SessionLimits = SESSION_LIMITS) {
    this.#limits = limits
  }

  get size(): number {
    return this.#sessions.size
  }

  /** Starts tracking changed sessions, for checkpoints. */
  trackChanges(): void {
    this.#changed ??= new Set()
  }

  /**
   * Returns the sessions that changed since the previous call, by id. Each value is the encoded session, or
   * undefined if the session was evicted.
   */
  takeChanges(): ReadonlyMap<SessionId, Buffer | undefined> {
    const changes = new Map<SessionId, Buffer | undefined>()
    for (const id of this.#changed ?? []) changes.set(id, this.#sessions.get(id)?.encode())
    this.#changed?.clear()
    return changes
  }

  /**
   * Restores sessions from a checkpoint. The map may list the sessions in any order. Throws Malformed if a
   * session's bytes are invalid.
   */
  restore(sessions: ReadonlyMap<SessionId, Uint8Array>): void {
    for (const [id, bytes] of sessions) {
      const session = Session.decode(bytes)
      this.#sessions.set(id, session)
      this.#answerBytes += session.memoryBytes
    }
    this.sortByUse()
  }

  /** Restores the order of eviction. Call it after a series of `join`. */
  sortByUse(): void {
    const sorted = [...this.#sessions].toSorted(([, a], [, b]) => a.usedAtSeq - b.usedAtSeq)
    this.#sessions.clear()
    for (const [id, session] of sorted) this.#sessions.set(id, session)
  }

  /** Whether the sessions used at `seq` or later would fill the table. If not, no such session has been evicted. */
  isFilledSince(seq: number): boolean {
    let spare = this.#sessions.size - this.#limits.sessionsMax
    for (const { usedAtSeq } of this.#sessions.values()) {
      if (spare-- < 0) break
      if (usedAtSeq >= seq) return true
    }
    return false
  }

  /**
   * Merges another replica's encoded copy of a session into this table. Used in replication modes in which
   * different replicas may execute different batches of one session. Throws Malformed if the bytes are
   * invalid.
   */
  join(id: SessionId, bytes: Uint8Array): void {
    const other = Session.decode(bytes)
    const session = this.#sessions.get(id)
    const before = session?.memoryBytes ?? 0
    const joined = session ?? other
    session?.join(other)
    this.#sessions.set(id, joined)
    this.#changed?.add(id)
    this.#answerBytes += joined.memoryBytes - before
  }

  /**
   * Opens a session for `client`. The session id is the log position of the entry that asked to open the
   * session. If the table is full, evicts the least recently used session.
   */
  open(session: SessionId, client: ClientId): void {
    invariant(
      !this.#sessions.has(session),
      "a client session with this id (the log position that opened the session) already exists",
    )
    this.#sessions.set(session, new Session(client, session))
    this.#changed?.add(session)
    if (this.#sessions.size <= this.#limits.sessionsMax) return
    for (const [id, idle] of this.#sessions) {
      this.#sessions.delete(id)
      this.#changed?.add(id)
      this.#answerBytes -= idle.memoryBytes
      return
    }
  }

  /**
   * Determines whether the batch at log position `seq` is new, a duplicate or invalid. Also marks the batch's
   * session as recently used. The client has acknowledged all commands numbered below `batch.settledBelow`,
   * so their stored results are discarded.
   */
  admit(
    batch: {
      readonly client: ClientId
      readonly session: SessionId
      readonly number: number
      readonly settledBelow: number
      readonly commands: { readonly length: number }
    },
    seq = 0,
  ): BatchDeduplicationResult {
    const session = this.#sessions.get(batch.session)
    if (session === undefined || session.client !== batch.client) return EXPIRED
    // A lone session is already the last one, and V8 would rebuild a map that becomes empty.
    if (this.#sessions.size > 1) this.#sessions.delete(batch.session)
    this.#sessions.set(batch.session, session)
    this.#changed?.add(batch.session)
    session.usedAtSeq = seq
    const admission = session.admit(batch.number, batch.commands.length)
    const before = session.memoryBytes
    session.settle(batch.settledBelow)
    this.#answerBytes += session.memoryBytes - before
    return admission
  }

  /** Classifies a batch like `admit`, without changing anything. */
  peek(batch: {
    readonly client: ClientId
    readonly session: SessionId
    readonly number: number
    readonly commands: { readonly length: number }
  }): BatchDeduplicationResult {
    const session = this.#sessions.get(batch.session)
    return session === undefined || session.client !== batch.client
      ? EXPIRED
      : session.admit(batch.number, batch.commands.length)
  }

  /**
   * Returns how many bytes of outcomes a batch may produce before its remaining commands are postponed.
   * Returns 0 if the session already retains the maximum amount of unacknowledged outcomes.
   */
  outcomeCapacityBytes({
    session,
    settledBelow,
  }: {
    readonly session: SessionId
    readonly settledBelow: number
  }): number {
    const unsettled = this.#sessions.get(session)?.unsettledBytes(settledBelow) ?? 0
    return Math.max(0, Math.min(BATCH_OUTCOME_BYTES_MAX, this.#limits.answerBytesMax - unsettled))
  }

  record(answer: StoredBatchResult): void {
    const session = this.#sessions.get(answer.session)
    invariant(
      session !== undefined,
      "cannot store a batch's result: the client session that accepted the batch does not exist",
    )
    const before = session.memoryBytes
    session.record(answer, this.#limits)
    this.#answerBytes += session.memoryBytes - before
    if (this.#answerBytes > this.#limits.answerBytesTotalMax) this.#evictResults()
  }

  /**
   * Evicts stored batch results until their total memory is within the limit. Starts with the results of the
   * least recently used session.
   */
  #evictResults(): void {
    for (const [id, session] of this.#sessions) {
      if (session.answers.size > 0) this.#changed?.add(id)
      while (session.answers.size > 0 && this.#answerBytes > this.#limits.answerBytesTotalMax) {
        const before = session.memoryBytes
        session.drop(this.#limits)
        this.#answerBytes += session.memoryBytes - before
      }
      if (this.#answerBytes <= this.#limits.answerBytesTotalMax) return
    }
  }

  /**
   * Evicts the stored results that `isOld` selects, because they may hold the data of deleted actors. A retry of
   * such a batch is refused as expired, and is not executed again.
   */
  dropResults(isOld: (answer: StoredBatchResult) => boolean): void {
    for (const [id, session] of this.#sessions)
      for (const answer of session.answers.values()) {
        if (!isOld(answer)) continue
        const before = session.memoryBytes
        session.drop(this.#limits, answer)
        this.#answerBytes += session.memoryBytes - before
        this.#changed?.add(id)
      }
  }

  /**
   * Returns the stored result of a batch, or undefined if there is none. Does not mark the session as
   * recently used: lookups do not go through the log, so they must not change replicated state.
   */
  find(client: ClientId, session: SessionId, number: number): StoredBatchResult | undefined {
    const found = this.#sessions.get(session)
    return found !== undefined && found.client === client ? found.answers.get(number) : undefined
  }

  /** Whether the session exists and belongs to this client. */
  isOpen(client: ClientId, session: SessionId): boolean {
    return this.#sessions.get(session)?.client === client
  }
}

class Session {
  readonly client: ClientId
  /**
   * The stored results of this session's batches, in execution order. The key is the number of the batch's
   * first command.
   */
  readonly answers = new Map<number, StoredBatchResult>()
  /**
   * The batches that were executed, but whose results were evicted before the client acknowledged them. Maps
   * each batch's first command number to its number of commands.
   */
  readonly #dropped = new Map<number, number>()
  /** The client has acknowledged the outcomes of all commands numbered below this value. */
  #floor = 0
  /**
   * Commands numbered below this value may have been executed, even if the session has no record of them,
   * because old records were evicted.
   */
  #expiredBelow = 0
  /** One more than the highest executed command number. */
  #next = 0
  answerBytes = 0
  /** The log position of the last entry that used this session. */
  usedAtSeq: number

  constructor(client: ClientId, usedAtSeq: number) {
    this.client = client
    this.usedAtSeq = usedAtSeq
  }

  get memoryBytes(): number {
    return this.answerBytes + this.answers.size * ANSWER_OVERHEAD_BYTES
  }

  /** Decodes a session encoded by `encode`. Throws Malformed if the bytes are invalid. */
  static decode(bytes: Uint8Array): Session {
    const reader = new ByteReader(bytes)
    const session = new Session(reader.name(ClientId), reader.varint())
    session.#floor = reader.varint()
    session.#expiredBelow = reader.varint()
    session.#next = reader.varint()
    for (let left = reader.count(); left > 0; left--) session.#dropped.set(reader.varint(), reader.varint())
    for (let left = reader.count(); left > 0; left--) {
      const answer: StoredBatchResult = {
        seq: reader.varint(),
        chain: readDigest(reader),
        session: SessionId(reader.varint()),
        number: reader.varint(),
        count: reader.varint(),
        outcomes: ownCopyOf(reader.bytes()),
      }
      session.answers.set(answer.number, answer)
      session.answerBytes += answer.outcomes.length
    }
    reader.end()
    return session
  }

  encode(): Buffer {
    writer.reset()
    writer.string(this.client)
    writer.varint(this.usedAtSeq)
    writer.varint(this.#floor)
    writer.varint(this.#expiredBelow)
    writer.varint(this.#next)
    writer.varint(this.#dropped.size)
    for (const [number, count] of this.#dropped) {
      writer.varint(number)
      writer.varint(count)
    }
    writer.varint(this.answers.size)
    for (const answer of this.answers.values()) {
      writer.varint(answer.seq)
      writer.ascii(answer.chain)
      writer.varint(answer.session)
      writer.varint(answer.number)
      writer.varint(answer.count)
      writer.bytes(answer.outcomes)
    }
    return writer.take()
  }

  admit(number: number, count: number): BatchDeduplicationResult {
    if (number < this.#floor) return SETTLED
    if (number >= this.#next) return FRESH
    const answer = this.answers.get(number)
    if (answer !== undefined) return answer.count === count ? { _tag: "Answered", answer } : OVERLAPPING
    if (number < this.#expiredBelow) return EXPIRED
    if (this.#dropped.get(number) === count) return EXPIRED
    return this.#overlaps(number, count) ? OVERLAPPING : FRESH
  }

  record(answer: StoredBatchResult, limits: SessionLimits): void {
    const outcomes = ownBytes(answer.outcomes)
    this.answers.set(answer.number, outcomes === answer.outcomes ? answer : { ...answer, outcomes })
    this.answerBytes += answer.outcomes.length
    this.#next = Math.max(this.#next, answer.number + answer.count)
    if (this.answers.size > limits.answersMax) this.drop(limits)
  }

  /**
   * Returns the total size of the outcomes that this session would still retain if the client acknowledged
   * all commands numbered below `floor`.
   */
  unsettledBytes(floor: number): number {
    let bytes = this.answerBytes
    if (floor <= this.#floor) return bytes
    for (const { number, count, outcomes } of this.answers.values())
      if (number + count <= floor) bytes -= outcomes.length
    return bytes
  }

  settle(floor: number): void {
    if (floor <= this.#floor) return
    this.#floor = floor
    for (const [number, answer] of this.answers) {
      if (number + answer.count > floor) continue
      this.answers.delete(number)
      this.answerBytes -= answer.outcomes.length
    }
    for (const [number, count] of this.#dropped) if (number + count <= floor) this.#dropped.delete(number)
  }

  /**
   * Merges another replica's copy of this session into this one. Keeps the results from both copies, except
   * those that the client has acknowledged.
   */
  join(other: Session): void {
    for (const answer of other.answers.values()) {
      if (this.answers.has(answer.number)) continue
      this.answers.set(answer.number, answer)
      this.answerBytes += answer.outcomes.length
      this.#dropped.delete(answer.number)
    }
    for (const [number, count] of other.#dropped)
      if (!this.answers.has(number)) this.#dropped.set(number, count)
    this.#expiredBelow = Math.max(this.#expiredBelow, other.#expiredBelow)
    this.#next = Math.max(this.#next, other.#next)
    this.usedAtSeq = Math.max(this.usedAtSeq, other.usedAtSeq)
    const floor = Math.max(this.#floor, other.#floor)
    this.#floor = Math.min(this.#floor, other.#floor)
    this.settle(floor)
  }

  /**
   * Evicts a stored result, by default the oldest, and records in `#dropped` that the result's batch was
   * executed.
   *
   * If `#dropped` then exceeds its limit, the oldest batch in `#dropped` is forgotten too. `#expiredBelow` is
   * raised above that batch's command numbers, so that a retry of the batch is not mistaken for a new batch.
   */
  drop(
    limits: SessionLimits,
    answer: StoredBatchResult | undefined = this.answers.values().next().value,
  ): void {
    if (answer !== undefined) {
      const { number } = answer
      this.answers.delete(number)
      this.answerBytes -= answer.outcomes.length
      this.#dropped.set(number, answer.count)
    }
    if (this.#dropped.size <= limits.answersMax) return
    for (const [number, count] of this.#dropped) {
      this.#dropped.delete(number)
      this.#expiredBelow = Math.max(this.#expiredBelow, number + count)
      break
    }
  }

  #overlaps(number: number, count: number): boolean {
    for (const answer of this.answers.values())
      if (number < answer.number + answer.count && answer.number < number + count) return true
    for (const [other, length] of this.#dropped)
      if (number < other + length && other < number + count) return true
    return false
  }
}

const writer = new ByteWriter(4096)
const FRESH: BatchDeduplicationResult = { _tag: "Fresh" }
const SETTLED: BatchDeduplicationResult = { _tag: "Settled" }
const EXPIRED: BatchDeduplicationResult = { _tag: "Expired" }
const OVERLAPPING: BatchDeduplicationResult = { _tag: "Overlapping" }
