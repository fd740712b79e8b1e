import type { Entry, GroupName, Partition, Roster, Verifier } from "@lockstep/core"
import type { Msg, Subscription } from "@nats-io/transport-node"
import type { Connection } from "../connection/connection.ts"
import { type Consumer, Consumers, HEARTBEAT_MS } from "./consumer.ts"
import { deliveryOf } from "./delivery.ts"
import { type Patience, patienceWith } from "../connection/patience.ts"
import { verifierOf } from "../auth/signed-log.ts"
import { streamState } from "./stream.ts"
import { streamName } from "./subjects.ts"

/** What a log is, and holds, when it is attached to. */
export interface FoundLog {
  readonly logId: string
  readonly firstSeq: number
  readonly lastSeq: number
  readonly roster: Roster
  readonly rosterSince: number | undefined
}

export interface TailHandlers {
  /** The log is there, and is about to be attached to: after this, `from()` says where to begin. It may be told several times before entries come. */
  onFound(log: FoundLog): void
  /** The log is being read: the first time, and each time again. */
  onAttached?(log: FoundLog): void
  /** The log cannot be read; it is tried again and again. Told once for each time that it is away. */
  onAway(detail: string): void
  /** All entries that arrived in one turn of the event loop, in order of delivery; those that were in the log at the attachment apart. */
  onEntries(entries: ReadonlyArray<Entry>): void
}

export interface Tail {
  /** Entries that are still to come, as the log's server said with the last one that came. */
  readonly pending: number
  /** Whether the log is being read at this moment, or was when this was closed. What was asked for and has not come yet is not read. */
  readonly isReading: boolean
  /** Servers whose copy of the log was left as suspect. */
  readonly suspects: ReadonlyArray<string>
  /** Attaches to the log again, from wherever `from()` says then. */
  reattach(): void
  /** The copy of the log that was read last may be wrong: from the next attachment on another server's is read, where there is one. */
  suspect(): void
  close(): void
}

/** Without an entry or a heartbeat for this long, the consumer is taken for dead, milliseconds. */
export const SILENCE_MS_MAX = 1250
/** Without an entry for this long, whoever leads the log is asked whether there are more, milliseconds. */
const IDLE_MS_MAX = 2500
/** How often it is looked whether there was one. */
const WATCH_MS = HEARTBEAT_MS / 2
const RETRY_MS = 100
/** A log that is read for so long is followed: it is worth a consumer in reserve, milliseconds. */
const FOLLOWED_MS_MIN = 1000
/** Entries that are given at a time: what they lead to is in memory until all of them are executed, and that may be megabytes each. */
const BATCH_ENTRIES_MAX = 32

/**
 * Delivers the entries of one partition, by a push consumer of its own that is replaced whenever it falls silent, or a delivery
 * of it was lost between two servers, or the log goes on without it. It judges nothing: what is missing or repeated then is so in
 * the log, and that is the protocol's to find. (The client library's ordered consumer can stay silent for over a minute after the
 * server that hosted it died.)
 */
export function openTail(
  connection: Connection,
  log: {
    readonly group: GroupName
    readonly partition: Partition
    readonly from: () => number
    /** Servers whose copy of the log is not to be read, where there is another. */
    readonly suspects?: ReadonlyArray<string>
  },
  handlers: TailHandlers,
): Tail {
  return new PushTail(connection, log, handlers)
}

class PushTail implements Tail {
  readonly #connection: Connection
  readonly #stream: string
  readonly #from: () => number
  readonly #handlers: TailHandlers
  readonly #patience: Patience
  readonly #stopWatching: () => void
  readonly #watchdog: NodeJS.Timeout
  readonly #consumers: Consumers
  /** Counts attachments: what belongs to an earlier one is ignored. */
  #attempt = 0
  #consumer: (Consumer & { readonly subscription: Subscription }) | undefined
  /** The server whose copy was read last. */
  #host: string | undefined
  #found: FoundLog | undefined
  /** Of a signed log: entries are delivered without their signatures, and forged ones empty. */
  #verifier: Verifier | undefined
  /** Since when the consumer is heard, if it is. */
  #readingSinceMs: number | undefined
  /** How many deliveries of the consumer arrived. It numbers them from 1, so that one which did not arrive shows. */
  #arrived = 0
  #pending = 0
  #heardAtMs = performance.now()
  /** When an entry came last, or whoever leads the log said where it ends. */
  #currentAtMs = performance.now()
  #asking = false
  #confirming = false
  /** Where the log ended when that was asked last. */
  #endSeq = 0
  /** The last entry that came; before the first, the one before which it was asked to begin. */
  #arrivedSeq = 0
  #watchedAtMs = performance.now()
  #batch: Array<Entry> = []
  /** What was executed before is not given again. */
  #fromSeq = 1
  /** The server whose consumer fell silent last: it may be dead, and nobody know it yet. */
  #silentHost: string | undefined
  /** The last entry that was in the log at the attachment. */
  #lastSeq = 0
  #closed = false
  #away = false

  constructor(connection: Connection, log: Parameters<typeof openTail>[1], handlers: TailHandlers) {
    this.#connection = connection
    this.#stream = streamName(log.group, log.partition)
    this.#from = log.from
    this.#handlers = handlers
    this.#consumers = new Consumers(connection, this.#stream, log.suspects ?? [])
    this.#patience = patienceWith(connection, this.#stream)
    this.#stopWatching = connection.onReconnect(() => this.reattach())
    this.#watchdog = setInterval(() => this.#watch(performance.now()), WATCH_MS)
    this.reattach()
  }

  /** Those of the current turn of the event loop are still to come. */
  get pending(): number {
    return this.#pending + this.#batch.length
  }

  get isReading(): boolean {
    return this.#readingSinceMs !== undefined
  }

  get suspects(): ReadonlyArray<string> {
    return this.#consumers.suspects
  }

  suspect(): void {
    if (this.#host !== undefined) this.#consumers.suspect(this.#host)
  }

  reattach(): void {
    if (this.#closed) return
    this.#detach()
    void this.#attach(++this.#attempt)
  }

  close(): void {
    this.#closed = true
    this.#attempt++
    clearInterval(this.#watchdog)
    this.#stopWatching()
    const sinceMs = this.#readingSinceMs
    this.#detach()
    this.#readingSinceMs = sinceMs
    this.#consumers.close()
  }

  /** Looks whether the consumer is silent. What this process did not listen to, because it was busy, is no silence. */
  #watch(nowMs: number): void {
    const lateMs = nowMs - this.#watchedAtMs - WATCH_MS
    this.#watchedAtMs = nowMs
    if (lateMs > WATCH_MS) this.#heardAtMs = Math.min(nowMs, this.#heardAtMs + lateMs)
    if (this.#consumer === undefined) return
    const { host } = this.#consumer
    if (nowMs - (this.#readingSinceMs ?? nowMs) > FOLLOWED_MS_MIN)
      void this.#consumers.keepSpare(host, Math.max(1, this.#from()))
    if (nowMs - this.#heardAtMs > SILENCE_MS_MAX) void this.#endSilence(this.#attempt)
    else if (nowMs - this.#currentAtMs > IDLE_MS_MAX && !this.#asking) void this.#askForEnd(this.#attempt)
  }

  /** On a line that is busy a heartbeat comes late: what the server sent before is here once it answers. */
  async #endSilence(attempt: number): Promise<void> {
    if (this.#confirming) return
    this.#confirming = true
    const isAnswered = await this.#connection.flush().then(
      () => true,
      () => false,
    )
    this.#confirming = false
    const isSilent = performance.now() - this.#heardAtMs > SILENCE_MS_MAX
    if (attempt !== this.#attempt || (isAnswered && !isSilent)) return
    const host = this.#consumer?.host
    // one that was never heard, and is silent again, is no better than none
    if (!this.isReading) this.#tellAway(`${host ?? "the server"} delivers nothing of the log`)
    this.#silentHost = host
    this.reattach()
  }

  /**
   * Asks where the log ends. A consumer whose server is cut off from the others, or lags behind them, sends heartbeats like any other
   * that has nothing to deliver: only whoever leads the log knows better.
   */
  async #askForEnd(attempt: number): Promise<void> {
    this.#asking = true
    this.#patience.asked(performance.now())
    try {
      const { lastSeq, isLed, hosts } = await streamState(this.#connection, this.#stream)
      if (!isLed) return
      this.#patience.answered()
      if (attempt !== this.#attempt) return
      this.#consumers.found(hosts)
      this.#currentAtMs = performance.now()
      // what was there when it was asked before has had the time to come
      if (this.#endSeq > this.#arrivedSeq) this.reattach()
      else this.#endSeq = lastSeq
    } catch {
      // nobody can say just now: asked again at the next look, and of another server when patience ends
    } finally {
      this.#asking = false
    }
  }

  async #attach(attempt: number): Promise<void> {
    this.#patience.asked(performance.now())
    try {
      const { hosts, ...found } = await streamState(this.#connection, this.#stream)
      if (attempt !== this.#attempt) return
      this.#consumers.found(hosts)
      this.#found = found
      this.#verifier = verifierOf(found)
      this.#lastSeq = found.lastSeq
      this.#handlers.onFound(found)
      if (attempt !== this.#attempt) return
      const fromSeq = Math.max(1, this.#from())
      const consumer = await this.#consumers.take(fromSeq, this.#silentHost)
      if (attempt !== this.#attempt) return this.#consumers.delete(consumer)
      this.#listen(attempt, consumer, { ...found, fromSeq })
    } catch (cause) {
      // JetStream is not to be had at this moment (no leader, no connection, no stream): try again until it is, or until close()
      if (attempt === this.#attempt) this.#tellAway(cause instanceof Error ? cause.message : String(cause))
      setTimeout(() => {
        if (attempt === this.#attempt) this.reattach()
      }, RETRY_MS)
    }
  }

  #listen(
    attempt: number,
    consumer: Consumer,
    log: { readonly firstSeq: number; readonly lastSeq: number; readonly fromSeq: number },
  ): void {
    this.#arrived = 0
    this.#arrivedSeq = Math.max(log.firstSeq, log.fromSeq) - 1
    this.#fromSeq = log.fromSeq
    this.#endSeq = 0
    this.#pending = Math.max(0, log.lastSeq - log.fromSeq)
    this.#heardAtMs = this.#currentAtMs = performance.now()
    const subscription = this.#connection.nats.subscribe(consumer.inbox, {
      callback: (error, message) => {
        if (error === null && attempt === this.#attempt) this.#receive(message)
      },
    })
    this.#consumer = { ...consumer, subscription }
    this.#host = consumer.host
    // where there is nothing to deliver yet, that it is there is enough; where there is, an entry is to show it
    if (consumer.isNew && this.#arrivedSeq >= this.#lastSeq) this.#reads()
  }

  #tellAway(detail: string): void {
    this.#readingSinceMs = undefined
    if (this.#away) return
    this.#away = true
    this.#handlers.onAway(this.#connection.refusal ?? detail)
  }

  /** The consumer is there, and what it delivers is understood. */
  #reads(): void {
    if (this.#readingSinceMs !== undefined) return
    this.#readingSinceMs = this.#heardAtMs
    this.#away = false
    this.#silentHost = undefined
    this.#patience.answered()
    if (this.#found !== undefined) this.#handlers.onAttached?.(this.#found)
  }

  #detach(): void {
    const consumer = this.#consumer
    this.#consumer = undefined
    this.#readingSinceMs = undefined
    this.#batch = []
    if (consumer === undefined || this.#connection.nats.isClosed()) return
    consumer.subscription.unsubscribe()
    this.#consumers.delete(consumer)
  }

  #receive(message: Msg): void {
    this.#heardAtMs = performance.now()
    // what the server says of itself has no payload: headers of entries, which cost 12 µs to read, are never looked at
    if (message.data.length === 0 && message.headers?.code === 100) return this.#control(message)
    const delivery = deliveryOf(message)
    if (delivery === undefined)
      return this.#tellAway(`the server delivers entries in a form that is not known here: ${message.reply}`)
    const { ordinal, entry, pending } = delivery
    this.#pending = pending
    this.#currentAtMs = this.#heardAtMs
    if (ordinal !== ++this.#arrived) return this.reattach()
    // one that was in reserve begins earlier
    if (entry.seq < this.#fromSeq) return
    this.#arrivedSeq = entry.seq
    this.#reads()
    if (this.#batch.length === 0) queueMicrotask(() => this.#deliver())
    const payload = this.#verifier?.entry(entry.source, entry.payload)
    this.#batch.push(payload === undefined ? entry : { ...entry, payload })
    if (entry.seq === this.#lastSeq || this.#batch.length >= BATCH_ENTRIES_MAX) this.#deliver()
  }

  #deliver(): void {
    const entries = this.#batch
    if (entries.length === 0) return
    this.#batch = []
    this.#handlers.onEntries(entries)
  }

  /** A heartbeat, or the server's question whether we keep up: answered once everything before it is executed. */
  #control(message: Msg): void {
    // a heartbeat says how many deliveries went before it
    const delivered = Number(message.headers?.get("Nats-Last-Consumer"))
    if (delivered > this.#arrived) return this.reattach()
    if (delivered === this.#arrived && this.#arrivedSeq >= this.#lastSeq) this.#reads()
    const stalled = message.headers?.get("Nats-Consumer-Stalled")
    const answerTo = message.reply !== undefined && message.reply !== "" ? message.reply : stalled
    if (answerTo === undefined || answerTo === "") return
    this.#deliver()
    this.#connection.publish(answerTo, NOTHING)
  }
}

const NOTHING = new Uint8Array(0)
