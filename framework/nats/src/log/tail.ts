import {
  type Entry,
  type GroupName,
  type MessageVerifier,
  MoveBackoff,
  type Partition,
  type Roster,
} from "@lockstep/core"
import type { Msg, Subscription } from "@nats-io/transport-node"
import type { Connection } from "../connection/connection.ts"
import { type LogConsumer, LogConsumerPool, CONSUMER_HEARTBEAT_MS } from "./consumer.ts"
import { parseDelivery } from "./delivery.ts"
import { type FailoverTimer, failoverTimerFor } from "./failover-timer.ts"
import { signatureVerifierForLog } from "../auth/signed-log.ts"
import { LeaderGate } from "./leader-gate.ts"
import { type ServerWatch, serverWatchOf } from "./server-watch.ts"
import { type LogLeader, readStreamState } from "./stream.ts"
import type { RosterWithLogPosition } from "./roster-metadata.ts"
import { streamName } from "./subjects.ts"

/** A log's identity, bounds and roster at the time a reader attaches to it. */
export interface LogInfo {
  readonly logId: string
  readonly firstSeq: number
  readonly lastSeq: number
  /** The total size of the entries. */
  readonly bytes: number
  readonly roster: Roster
  readonly rosterSince: number | undefined
  readonly earlierRosters: ReadonlyArray<RosterWithLogPosition>
}

interface LogTailHandlers {
  /**
   * Called with the log's current metadata each time the reader tries to start reading. Right after this
   * call, the reader calls `from()` to get its start position. May be called several times before any entries
   * arrive.
   */
  onLogInfo(log: LogInfo): void
  /** Called each time reading starts or resumes. */
  onAttached?(log: LogInfo): void
  /** Called once per outage when the log cannot be read. The tail keeps retrying. */
  onUnavailable(detail: string): void
  /**
   * Called with the entries received in one event loop turn, in delivery order. Entries that were already in
   * the log at attach time are never batched with newer ones.
   */
  onEntries(entries: ReadonlyArray<Entry>): void
}

export interface LogTail {
  /** Number of entries not yet delivered, as reported by the server with the latest entry. */
  readonly pending: number
  /**
   * Whether the consumer is confirmed to be delivering; false while attaching. After `close()`, keeps its
   * last value.
   */
  readonly isReading: boolean
  /** The NATS servers that this reader avoids because their copy of the log may be damaged. */
  readonly suspects: ReadonlyArray<string>
  /** Asks the server for further entries, if it has stopped because the reader `isBusy`. */
  resume(): void
  /** Replaces the consumer with one that starts at the position `from()` returns. */
  reattach(): void
  /**
   * Marks the NATS server that this reader last read from as possibly having a damaged copy of the log. Later
   * consumers are placed on another server if possible.
   */
  suspect(): void
  close(): void
}

/** A JetStream consumer that sends no entry or heartbeat for this long is considered dead. */
export const CONSUMER_SILENCE_MS_MAX = 1250
/** After this long without an entry or heartbeat, the reader checks that its consumer's server is online. */
const HEARTBEAT_OVERDUE_MS = CONSUMER_HEARTBEAT_MS + 100
/** After this long without an entry, the stream leader is asked whether the log has grown. */
const IDLE_MS_MAX = 2500
/** Interval between checks for a silent or idle consumer. */
const WATCH_MS = CONSUMER_HEARTBEAT_MS / 2
const RETRY_MS = 100
/**
 * How long the reader reads the log before it creates a spare JetStream consumer, which can replace the
 * current consumer after a failure. Short reads do not need a spare.
 */
const SPARE_AFTER_MS = 1000
/**
 * Maximum number of log entries that are passed to one `onEntries` call. The limit bounds memory use:
 * executing one entry can produce megabytes of results, and the results stay in memory until the call has
 * executed its last entry.
 */
const BATCH_ENTRIES_MAX = 32

/**
 * Streams one partition's entries through a dedicated push consumer. The consumer is replaced if it goes
 * silent, loses a delivery between servers, falls behind the log, or is on a slow server. Any remaining gap or
 * duplicate is in the log itself, and is left to the replication protocol to detect.
 *
 * The client library's ordered consumer is unsuitable: it can stay silent for over a minute after its server
 * dies.
 */
export function openLogTail(
  connection: Connection,
  log: {
    readonly group: GroupName
    readonly partition: Partition
    readonly from: () => number
    /**
     * Returns the highest position that the reader has ever executed. If this is set, and the leader lacks an
     * entry that the reader has, the tail delivers the leader's copy, so that the reader sees the conflict.
     */
    readonly executedSeq?: (() => number) | undefined
    /** Returns true while the reader holds entries that it cannot execute yet. The server then soon stops sending. */
    readonly isBusy?: () => boolean
    /** Servers whose copy of the log should be avoided if possible. */
    readonly suspects?: ReadonlyArray<string>
  },
  handlers: LogTailHandlers,
): LogTail {
  return new PushTail(connection, log, handlers)
}

class PushTail implements LogTail {
  readonly #connection: Connection
  readonly #stream: string
  readonly #from: () => number
  readonly #executedSeq: (() => number) | undefined
  readonly #isBusy: () => boolean
  readonly #handlers: LogTailHandlers
  readonly #failoverTimer: FailoverTimer
  readonly #stops: ReadonlyArray<() => void>
  readonly #watchdog: NodeJS.Timeout
  readonly #consumers: LogConsumerPool
  readonly #servers: ServerWatch
  readonly #moves = new MoveBackoff()
  /** The position at which the log's servers were last timed. */
  #timedSeq = 0
  /**
   * Generation number, incremented each time this reader starts to attach a JetStream consumer to the log.
   * Callbacks from an earlier generation are ignored.
   */
  #attempt = 0
  #consumer: (LogConsumer & { readonly subscription: Subscription }) | undefined
  /** The server whose copy of the log was read most recently. */
  #host: string | undefined
  #logInfo: LogInfo | undefined
  /**
   * Verifies entry signatures; undefined if the log is unsigned. The verifier strips the signature from a
   * valid entry, and returns an empty payload for a forged entry.
   */
  #verifier: MessageVerifier | undefined
  /** When the current consumer was confirmed to be working; undefined until then. */
  #readingSinceMs: number | undefined
  /**
   * Number of messages delivered by the current consumer. The server numbers its deliveries, so a delivery
   * number that does not match this count reveals a lost message.
   */
  #arrived = 0
  #pending = 0
  #lastMessageAtMs = performance.now()
  /**
   * The time of the later of two events: the arrival of the last entry, and the stream leader's last report
   * of the log's end position. Used to detect an idle consumer.
   */
  #currentAtMs = performance.now()
  #isCheckingEnd = false
  #isConfirmingSilence = false
  /**
   * The log's last position as the stream leader reported it at the previous check. If the consumer has not
   * reached this position by the next check, the consumer is replaced.
   */
  #endSeq = 0
  /** Position of the last entry received; initially the position just before the start. */
  #arrivedSeq = 0
  #watchedAtMs = performance.now()
  #batch: Array<Entry> = []
  /** The requested start position. Earlier entries are dropped, because they were already executed. */
  #fromSeq = 1
  /**
   * The NATS server that hosted the last consumer to stop responding. That server may be dead even though the
   * cluster still lists it as online.
   */
  #silentHost: string | undefined
  /** The log's last position at the time when this reader attached its current consumer. */
  #lastSeq = 0
  /** Undefined without a cluster, or if the reader has no `executedSeq`. */
  #gate: LeaderGate | undefined
  /** The gate for which the leader is being asked. */
  #confirming: LeaderGate | undefined
  /** The subject of a flow control request that is answered once the gate is empty. */
  #flowReply: string | undefined
  /** The leader that contradicted another copy. While it leads, only its own copy is read. */
  #contradicting: LogLeader | undefined
  #closed = false
  #isUnavailable = false

  constructor(connection: Connection, log: Parameters<typeof openLogTail>[1], handlers: LogTailHandlers) {
    this.#connection = connection
    this.#stream = streamName(log.group, log.partition)
    this.#from = log.from
    this.#executedSeq = log.executedSeq
    this.#isBusy = log.isBusy ?? (() => false)
    this.#handlers = handlers
    this.#consumers = new LogConsumerPool(connection, this.#stream, log.suspects ?? [])
    this.#servers = serverWatchOf(connection)
    this.#failoverTimer = failoverTimerFor(connection, this.#stream)
    this.#stops = [
      connection.onReconnect(() => this.reattach()),
      connection.onClusterChange(() => void this.#checkHost()),
    ]
    this.#watchdog = setInterval(() => this.#watch(performance.now()), WATCH_MS)
    this.reattach()
  }

  /**
   * Number of log entries that have not yet been passed to `onEntries`, including entries that this reader
   * has already received.
   */
  get pending(): number {
    return this.#pending + this.#batch.length + (this.#gate?.heldCount ?? 0)
  }

  get isReading(): boolean {
    return this.#readingSinceMs !== undefined
  }

  get suspects(): ReadonlyArray<string> {
    return this.#consumers.suspects
  }

  suspect(): void {
    if (this.#host !== undefined) this.#consumers.markSuspect(this.#host)
  }

  resume(): void {
    this.#answerFlowControl()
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
    for (const stop of this.#stops) stop()
    const sinceMs = this.#readingSinceMs
    this.#detach()
    this.#readingSinceMs = sinceMs
    this.#consumers.close()
  }

  /**
   * Checks for a silent or idle consumer. Time during which the event loop was blocked does not count as
   * silence.
   */
  #watch(nowMs: number): void {
    const lateMs = nowMs - this.#watchedAtMs - WATCH_MS
    this.#watchedAtMs = nowMs
    if (lateMs > WATCH_MS) this.#lastMessageAtMs = Math.min(nowMs, this.#lastMessageAtMs + lateMs)
    const slowHosts = this.#servers.slowServers.map(({ server }) => server)
    this.#consumers.setSlowHosts(slowHosts)
    if (this.#consumer === undefined) return
    const { host } = this.#consumer
    // Attaching needs the leader, and no copy is ahead of it.
    if (
      slowHosts.includes(host ?? "") &&
      host !== this.#servers.leaderOf(this.#stream) &&
      this.#moves.allows(nowMs)
    ) {
      this.#moves.moved(nowMs)
      return this.reattach()
    }
    if (nowMs - (this.#readingSinceMs ?? nowMs) > SPARE_AFTER_MS)
      void this.#consumers.ensureSpare(host, Math.max(1, this.#from()))
    if (nowMs - this.#lastMessageAtMs > CONSUMER_SILENCE_MS_MAX)
      return void this.#handleSilence(this.#attempt)
    if (nowMs - this.#lastMessageAtMs > HEARTBEAT_OVERDUE_MS && !this.#connection.isLagging)
      void this.#checkHost() // servers with `no_advertise` do not announce that one of them has left
    if (this.#gate?.isDue === true) void this.#confirm(this.#gate)
    if (nowMs - this.#currentAtMs > IDLE_MS_MAX && !this.#isCheckingEnd) void this.#checkLogEnd(this.#attempt)
    if (host !== undefined && this.#arrivedSeq > this.#timedSeq && this.#servers.isDue(this.#stream, nowMs)) {
      this.#timedSeq = this.#arrivedSeq
      void this.#servers.readState(this.#stream)
    }
  }

  /**
   * Replaces a JetStream consumer that has stopped sending heartbeats. First waits for a round trip to the
   * server, because the heartbeats may merely be queued on a backlogged connection.
   */
  async #handleSilence(attempt: number): Promise<void> {
    if (this.#isConfirmingSilence) return
    this.#isConfirmingSilence = true
    const isAnswered = await this.#connection.flush().then(
      () => true,
      () => false,
    )
    this.#isConfirmingSilence = false
    const isSilent = performance.now() - this.#lastMessageAtMs > CONSUMER_SILENCE_MS_MAX
    if (attempt !== this.#attempt || (isAnswered && !isSilent)) return
    const host = this.#consumer?.host
    // A consumer that never delivered anything means that the log is unavailable.
    if (!this.isReading)
      this.#reportUnavailable(`the log consumer on ${host ?? "the server"} sent no entries or heartbeats`)
    this.#silentHost = host
    this.reattach()
  }

  /**
   * Asks the JetStream stream leader for the log's last position, to detect that the consumer has fallen
   * behind. Heartbeats cannot reveal that: a consumer on a partitioned or lagging server sends the same
   * heartbeats as a consumer with nothing to deliver.
   */
  async #checkLogEnd(attempt: number): Promise<void> {
    this.#isCheckingEnd = true
    this.#gate?.notePause()
    this.#failoverTimer.requestSent(performance.now())
    try {
      // Without an answer, the next check retries. The failover timer switches servers if this keeps failing.
      const state = await this.#servers.readState(this.#stream)
      if (state?.isLed !== true) return
      const { lastSeq, hosts, leader, followers } = state
      this.#failoverTimer.replyReceived()
      if (attempt !== this.#attempt) return
      this.#consumers.setHosts(hosts)
      this.#currentAtMs = performance.now()
      // A server whose disk hangs keeps sending heartbeats, but stops answering the leader.
      const host = this.#consumer?.host
      const isCutOff = host !== undefined && ![leader, ...followers].some((one) => one?.server === host)
      if (isCutOff) this.#silentHost = host
      // Entries that existed at the previous check should have arrived by now, unless this reader has stopped them.
      const isStopped = this.#flowReply !== undefined && this.#isBusy()
      if (isCutOff || (this.#endSeq > this.#arrivedSeq && !isStopped)) this.reattach()
      else this.#endSeq = isStopped ? 0 : lastSeq
      if (this.#gate !== undefined) await this.#confirm(this.#gate, leader)
    } finally {
      this.#isCheckingEnd = false
    }
  }

  /** Compares the consumer's copy with the leader's. Then releases the held entries, or turns to the leader's copy. */
  async #confirm(gate: LeaderGate, known?: LogLeader): Promise<void> {
    if (this.#confirming === gate) return
    this.#confirming = gate
    const answer = await this.#askLeader(gate, known).catch(() => undefined) // `#watch` asks again
    if (gate !== this.#gate) return
    this.#confirming = undefined
    if (answer === undefined) return
    const { leader, compared, isContradicted } = answer
    if (isContradicted) {
      this.#contradicting = leader
      return this.reattach()
    }
    for (const entry of gate.confirm(leader, compared))
      if (gate === this.#gate && gate.admit(entry)) this.#accept(entry)
    this.#answerFlowControl()
  }

  async #askLeader(gate: LeaderGate, known: LogLeader | undefined) {
    const leader = known ?? (await readStreamState(this.#connection, this.#stream)).leader
    if (leader === undefined) return undefined
    const compared = gate.entryToCompare(leader)
    const isContradicted = compared !== undefined && (await this.#consumers.isContradictedByLeader(compared))
    return { leader, compared, isContradicted }
  }

  /**
   * Replaces the consumer if the cluster lists its server as offline. A server in lame-duck mode stops its
   * consumers without a word, and their silence would be noticed only much later.
   */
  async #checkHost(): Promise<void> {
    const [attempt, host] = [this.#attempt, this.#consumer?.host]
    if (host === undefined) return
    const state = await readStreamState(this.#connection, this.#stream).catch(() => undefined)
    if (state === undefined || !state.isLed || attempt !== this.#attempt) return
    this.#consumers.setHosts(state.hosts)
    if (state.hosts.includes(host)) return
    this.#silentHost = host
    this.reattach()
  }

  async #attach(attempt: number): Promise<void> {
    this.#failoverTimer.requestSent(performance.now())
    try {
      const { hosts, isClustered, leader, ...found } = await readStreamState(this.#connection, this.#stream)
      if (attempt !== this.#attempt) return
      this.#consumers.setHosts(hosts)
      this.#logInfo = found
      this.#verifier = signatureVerifierForLog(found)
      this.#lastSeq = found.lastSeq
      this.#handlers.onLogInfo(found)
      if (attempt !== this.#attempt) return
      const fromSeq = Math.max(1, this.#from())
      if (fromSeq > this.#arrivedSeq + 1) this.#consumers.dropSpare()
      const executedSeq = this.#executedSeq?.()
      const consumer =
        isClustered &&
        leader !== undefined &&
        (leader.lastSeq < (executedSeq ?? 0) || leader.sinceNs === this.#contradicting?.sinceNs)
          ? await this.#consumers.takeOnLeader(fromSeq, leader.server)
          : await this.#consumers.take(fromSeq, this.#silentHost)
      if (attempt !== this.#attempt) return this.#consumers.delete(consumer)
      if (isClustered && executedSeq !== undefined)
        this.#gate = new LeaderGate(consumer.host, leader, executedSeq)
      this.#listen(attempt, consumer, { ...found, fromSeq })
    } catch (cause) {
      // JetStream is unavailable (no leader, connection or stream). Retry until it recovers or `close()` is
      // called.
      if (attempt === this.#attempt)
        this.#reportUnavailable(cause instanceof Error ? cause.message : String(cause))
      setTimeout(() => {
        if (attempt === this.#attempt) this.reattach()
      }, RETRY_MS)
    }
  }

  #listen(
    attempt: number,
    consumer: LogConsumer,
    log: { readonly firstSeq: number; readonly lastSeq: number; readonly fromSeq: number },
  ): void {
    this.#arrived = 0
    this.#arrivedSeq = Math.max(log.firstSeq, log.fromSeq) - 1
    this.#fromSeq = log.fromSeq
    this.#endSeq = 0
    this.#pending = Math.max(0, log.lastSeq - log.fromSeq)
    this.#lastMessageAtMs = this.#currentAtMs = performance.now()
    const subscription = this.#connection.nats.subscribe(consumer.inbox, {
      callback: (error, message) => {
        if (error === null && attempt === this.#attempt) this.#receive(message)
      },
    })
    this.#consumer = { ...consumer, subscription }
    this.#host = consumer.host
    // If there is nothing to deliver, creating the consumer is proof enough that it works. Otherwise wait for
    // the first entry.
    if (consumer.isNew && this.#arrivedSeq >= this.#lastSeq) this.#markReading()
  }

  #reportUnavailable(detail: string): void {
    this.#readingSinceMs = undefined
    if (this.#isUnavailable) return
    this.#isUnavailable = true
    this.#handlers.onUnavailable(this.#connection.refusal ?? detail)
  }

  /**
   * Records that the current consumer is delivering, and calls `onAttached`. Does so only once for each
   * consumer that the reader attaches.
   */
  #markReading(): void {
    if (this.#readingSinceMs !== undefined) return
    this.#readingSinceMs = this.#lastMessageAtMs
    this.#isUnavailable = false
    this.#silentHost = undefined
    this.#failoverTimer.replyReceived()
    if (this.#logInfo !== undefined) this.#handlers.onAttached?.(this.#logInfo)
  }

  #detach(): void {
    const consumer = this.#consumer
    this.#consumer = this.#gate = this.#confirming = this.#flowReply = undefined
    this.#readingSinceMs = undefined
    this.#batch = []
    if (consumer === undefined || this.#connection.nats.isClosed()) return
    consumer.subscription.unsubscribe()
    this.#consumers.delete(consumer)
  }

  #receive(message: Msg): void {
    this.#lastMessageAtMs = performance.now()
    // Control messages have no payload. Checking that first avoids parsing the headers of entries, which
    // costs 12 µs each.
    if (message.data.length === 0 && message.headers?.code === 100) return this.#handleControl(message)
    const delivery = parseDelivery(message)
    if (delivery === undefined)
      return this.#reportUnavailable(
        `the server delivered an entry with an unrecognized reply subject: ${message.reply}`,
      )
    const { ordinal, entry, pending } = delivery
    this.#pending = pending
    this.#currentAtMs = this.#lastMessageAtMs
    if (ordinal !== ++this.#arrived) return this.reattach()
    // A spare consumer may start before the requested position.
    if (entry.seq < this.#fromSeq) return
    this.#arrivedSeq = entry.seq
    this.#markReading()
    if (this.#gate?.admit(entry) !== false) this.#accept(entry)
    if (this.#gate?.isDue === true) void this.#confirm(this.#gate)
  }

  #accept(entry: Entry): void {
    if (this.#batch.length === 0) queueMicrotask(() => this.#deliver())
    const payload = this.#verifier?.verifyEntry(entry.source, entry.payload)
    this.#batch.push(payload === undefined ? entry : { ...entry, payload })
    if (entry.seq === this.#lastSeq || this.#batch.length >= BATCH_ENTRIES_MAX) this.#deliver()
  }

  #deliver(): void {
    const entries = this.#batch
    if (entries.length === 0) return
    this.#batch = []
    this.#handlers.onEntries(entries)
  }

  /**
   * Handles a heartbeat or a flow control request from the JetStream consumer. Answers a flow control request
   * only after all entries received before it have been executed.
   */
  #handleControl(message: Msg): void {
    // A heartbeat carries the number of deliveries sent before it.
    const delivered = Number(message.headers?.get("Nats-Last-Consumer"))
    if (delivered > this.#arrived) return this.reattach()
    if (delivered === this.#arrived && this.#arrivedSeq >= this.#lastSeq) this.#markReading()
    const stalled = message.headers?.get("Nats-Consumer-Stalled")
    const replyTo = message.reply !== undefined && message.reply !== "" ? message.reply : stalled
    if (replyTo === undefined || replyTo === "") return
    this.#flowReply = replyTo
    this.#answerFlowControl()
  }

  /** The server stops sending until it has the answer, which limits the entries that the gate and the reader hold. */
  #answerFlowControl(): void {
    const replyTo = this.#flowReply
    if (replyTo === undefined || (this.#gate?.heldCount ?? 0) > 0) return
    this.#deliver()
    if (this.#isBusy()) return
    this.#flowReply = undefined
    this.#connection.publish(replyTo, NOTHING)
  }
}

const NOTHING = new Uint8Array(0)
