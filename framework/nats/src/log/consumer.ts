import { nuid } from "@nats-io/transport-node"
import type { Connection } from "../connection/connection.ts"
import { parseDelivery } from "./delivery.ts"
import type { EntryStamp } from "./leader-gate.ts"

/**
 * An unreplicated, in-memory JetStream push consumer of a log. Delivery starts when a client subscribes to
 * its inbox.
 */
export interface LogConsumer {
  readonly name: string
  readonly inbox: string
  /** The server that hosts the consumer, chosen by the cluster. Undefined without a cluster. */
  readonly host: string | undefined
  /** The first log position that the consumer delivers. */
  readonly fromSeq: number
  /**
   * True if the consumer was just created, which proves that its server is up. False if it is a spare
   * consumer that was created earlier.
   */
  readonly isNew: boolean
}

/** Interval at which an idle JetStream consumer sends heartbeats. */
export const CONSUMER_HEARTBEAT_MS = 500

/** The server deletes a consumer that has had no subscriber for this long. */
const INACTIVE_MS_MAX = 10_000
/** A spare consumer is replaced after this long, because it may be far behind or its server may have died. */
const SPARE_MS_MAX = 60_000
/**
 * A spare consumer is replaced once its start position is this many entries behind the reader. After
 * switching to the spare, a replica must reread those entries, which takes a few tenths of a second.
 */
const SPARE_ENTRIES_MAX = 20_000
/** Minimum interval between attempts to create a spare consumer. */
const SPARE_RETRY_MS = 5000
/**
 * The cluster places consumers at random, so creation is retried up to this many times to get a suitable
 * server.
 */
const PLACEMENT_ATTEMPTS_MAX = 12
/**
 * The stream's leader creates a direct consumer itself, as it does for a mirror. This needs neither the
 * cluster's metadata leader nor a further permission. The server removes it once it is inactive.
 */
const ON_LEADER = { direct: true }

/**
 * Manages the JetStream consumers of one log reader: an active consumer, and a spare consumer on another NATS
 * server. After a server dies, creating a new consumer can take seconds because the cluster must hold an
 * election first. The reader avoids that delay by switching to the spare.
 */
export class LogConsumerPool {
  readonly #connection: Connection
  readonly #stream: string
  /** Servers that hold the log and are online. */
  #hosts: ReadonlyArray<string> = []
  /** The NATS servers whose copy of the log may be damaged, with the most recently reported server last. */
  #suspects: ReadonlyArray<string>
  #slowHosts: ReadonlyArray<string> = []
  #spare: (LogConsumer & { readonly sinceMs: number }) | undefined
  #spareTriedAtMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(connection: Connection, stream: string, suspects: ReadonlyArray<string>) {
    this.#connection = connection
    this.#stream = stream
    this.#suspects = suspects
  }

  get suspects(): ReadonlyArray<string> {
    return this.#suspects
  }

  /** Updates the list of online servers that hold the log. */
  setHosts(hosts: ReadonlyArray<string>): void {
    this.#hosts = hosts
    // An in-memory consumer is lost when its server goes down.
    if (this.#spare !== undefined && !hosts.includes(this.#spare.host ?? "")) this.#spare = undefined
  }

  /** Future consumers are placed on other servers if possible. */
  setSlowHosts(hosts: ReadonlyArray<string>): void {
    // A damaged copy is worse than a slow one.
    const isChoice = this.#hosts.some((host) => !hosts.includes(host) && !this.#suspects.includes(host))
    this.#slowHosts = isChoice ? hosts : []
    if (this.#slowHosts.includes(this.#spare?.host ?? "")) this.dropSpare()
  }

  /**
   * Records that the NATS server `host` may have a damaged copy of the log. Future consumers are placed on
   * other servers if possible.
   */
  markSuspect(host: string): void {
    this.#suspects = [...this.#suspects.filter((other) => other !== host), host]
    if (this.#spare?.host === host) this.dropSpare()
  }

  /**
   * Returns a JetStream consumer that starts at or before log position `fromSeq`. Uses the pool's spare
   * consumer if that one starts early enough, and otherwise creates a new consumer. Rejects if the cluster
   * cannot create a consumer right now.
   */
  async take(fromSeq: number, avoidHost?: string): Promise<LogConsumer> {
    const spare = this.#spare
    if (spare !== undefined && spare.fromSeq <= fromSeq) {
      this.#spare = undefined
      return { ...spare, isNew: false }
    }
    this.dropSpare() // the spare starts after `fromSeq`
    // If every server is suspect, avoid only the most recent suspect.
    if (this.#hosts.every((host) => this.#suspects.includes(host))) this.#suspects = this.#suspects.slice(-1)
    const consumer = await this.#createAvoiding(fromSeq, INACTIVE_MS_MAX, [
      ...this.#suspects,
      ...this.#slowHosts,
      ...(avoidHost === undefined ? [] : [avoidHost]),
    ])
    const latest = this.#suspects.at(-1)
    if (latest === undefined || consumer.host !== latest || this.#hosts.length < 2) return consumer
    // If only one server of three is wanted, about one search in 130 misses it. Any other copy is then better.
    this.delete(consumer)
    return this.#createAvoiding(fromSeq, INACTIVE_MS_MAX, [latest])
  }

  /** Creates a consumer of the leader's copy. Rejects if the log has no leader. */
  async takeOnLeader(fromSeq: number, leader: string): Promise<LogConsumer> {
    return { ...(await this.#create(fromSeq, INACTIVE_MS_MAX, ON_LEADER)), host: leader }
  }

  /**
   * Creates a consumer of some subjects, which have `pending` entries. It reads the leader's copy, because nothing would
   * show that a follower lacks the last of them.
   */
  takeFiltered(
    fromSeq: number,
    subjects: ReadonlyArray<string>,
  ): Promise<LogConsumer & { readonly pending: number }> {
    return this.#create(fromSeq, INACTIVE_MS_MAX, { ...ON_LEADER, filter_subjects: subjects })
  }

  /**
   * Whether the leader's copy ends before this entry, or has another in its place. A leader that has truncated
   * the entry does not contradict it. Rejects if the leader does not answer.
   */
  async isContradictedByLeader({ seq, timeNs }: EntryStamp): Promise<boolean> {
    const { inbox, pending } = await this.#create(seq, INACTIVE_MS_MAX, { ...ON_LEADER, headers_only: true })
    if (pending === 0) return true
    const subscription = this.#connection.nats.subscribe(inbox, { max: 1, timeout: CREATE_MS_MAX })
    try {
      for await (const message of subscription) {
        const entry = parseDelivery(message)?.entry
        if (entry !== undefined) return entry.seq === seq && entry.timeNs !== timeNs
      }
    } finally {
      subscription.unsubscribe()
    }
    throw new Error(`the log's leader did not deliver entry ${seq}`)
  }

  /** Ensures that a spare consumer starting near `fromSeq` exists on a server other than `avoidHost`. */
  async ensureSpare(avoidHost: string | undefined, fromSeq: number): Promise<void> {
    const [former, nowMs] = [this.#spare, performance.now()]
    if (avoidHost === undefined || this.#isClosed || nowMs - this.#spareTriedAtMs < SPARE_RETRY_MS) return
    const unwanted = [...this.#suspects, ...this.#slowHosts, avoidHost]
    if (this.#hosts.every((host) => unwanted.includes(host))) return
    const isNear = former !== undefined && fromSeq - former.fromSeq < SPARE_ENTRIES_MAX
    if (isNear && former.host !== avoidHost && nowMs - former.sinceMs < SPARE_MS_MAX) return
    this.#spareTriedAtMs = nowMs
    try {
      const spare = await this.#createAvoiding(fromSeq, 2 * SPARE_MS_MAX, unwanted)
      if (this.#isClosed || unwanted.includes(spare.host ?? avoidHost)) return this.delete(spare)
      this.dropSpare()
      this.#spare = { ...spare, sinceMs: performance.now() }
    } catch (cause) {
      if (!(cause instanceof ConsumerLimitReached)) return // retried on a later call
      // Free the slot: another reader may have no consumer at all.
      this.dropSpare()
      this.#spareTriedAtMs = nowMs + SPARE_PAUSE_MS
    }
  }

  delete({ name }: LogConsumer): void {
    if (!this.#connection.nats.isClosed())
      this.#connection.nats.publish(
        `${this.#connection.jetStreamApi}.CONSUMER.DELETE.${this.#stream}.${name}`,
      )
  }

  close(): void {
    this.#isClosed = true
    this.dropSpare()
  }

  /** Deletes the spare, for a reader that skips entries which the spare would deliver. */
  dropSpare(): void {
    if (this.#spare !== undefined) this.delete(this.#spare)
    this.#spare = undefined
  }

  /**
   * Creates a consumer, retrying a limited number of times until the cluster places it on a server outside
   * `unwanted`.
   */
  async #createAvoiding(
    fromSeq: number,
    inactiveMs: number,
    unwanted: ReadonlyArray<string>,
  ): Promise<LogConsumer> {
    const isChoice = this.#hosts.some((host) => !unwanted.includes(host))
    for (let left = PLACEMENT_ATTEMPTS_MAX; ; left--) {
      const consumer = await this.#create(fromSeq, inactiveMs)
      if (!isChoice || left <= 1 || !unwanted.includes(consumer.host ?? "")) return consumer
      this.delete(consumer)
    }
  }

  async #create(
    fromSeq: number,
    inactiveMs: number,
    settings: object = {},
  ): Promise<LogConsumer & { readonly pending: number }> {
    const [name, inbox] = [nuid.next(), this.#connection.inbox()]
    const request = {
      stream_name: this.#stream,
      config: {
        name,
        deliver_subject: inbox,
        deliver_policy: "by_start_sequence",
        opt_start_seq: fromSeq,
        ack_policy: "none",
        flow_control: true,
        idle_heartbeat: CONSUMER_HEARTBEAT_MS * 1e6,
        max_deliver: 1,
        mem_storage: true,
        num_replicas: 1,
        inactive_threshold: inactiveMs * 1e6,
        ...settings,
      },
    }
    const subject = `${this.#connection.jetStreamApi}.CONSUMER.CREATE.${this.#stream}.${name}`
    const reply = await this.#connection.nats
      .request(subject, JSON.stringify(request), { timeout: CREATE_MS_MAX })
      .catch((cause: unknown) => {
        const detail = cause instanceof Error ? cause.message : String(cause)
        throw new Error(`could not create a JetStream consumer for the log: ${detail}`, { cause })
      })
    const {
      error,
      cluster,
      num_pending: pending = 0,
    } = reply.json<{
      readonly num_pending?: number
      readonly error?: { readonly description?: string; readonly err_code?: number }
      readonly cluster?: { readonly leader?: string }
    }>()
    if (error?.err_code === CONSUMERS_LIMIT) throw new ConsumerLimitReached(error.description)
    if (error !== undefined) throw new Error(error.description ?? "the server refused to create a consumer")
    return { name, inbox, host: cluster?.leader, fromSeq, isNew: true, pending }
  }
}

/** The stream or account has reached its maximum number of consumers. */
class ConsumerLimitReached extends Error {}

/** JetStream error code for "maximum consumers limit reached". */
const CONSUMERS_LIMIT = 10026
/**
 * After JetStream refuses a consumer because the consumer limit is reached, the pool creates no spare
 * consumer for this long.
 */
const SPARE_PAUSE_MS = 600_000
const CREATE_MS_MAX = 2000
