import { nuid } from "@nats-io/transport-node"
import type { Connection } from "../connection/connection.ts"

/** A push consumer of one copy, in the memory of one server. It begins to deliver when somebody listens to its inbox. */
export interface Consumer {
  readonly name: string
  readonly inbox: string
  /** The server that it lives on, where there are several: the cluster chooses. */
  readonly host: string | undefined
  /** The first position that it delivers. */
  readonly fromSeq: number
  /** Its server has answered for it just now. */
  readonly isNew: boolean
}

/** A consumer says that it is there each time that it had nothing to deliver for so long, milliseconds. */
export const HEARTBEAT_MS = 500

/** So long a consumer is kept to which nobody listens, milliseconds. */
const UNHEARD_MS_MAX = 10_000
/** So long one is kept in reserve, milliseconds: then it may be far behind, or gone with its server. */
const SPARE_MS_MAX = 60_000
/** Nor one that begins so many entries back: to read them again takes a replica some tenths of a second. */
const SPARE_ENTRIES_MAX = 20_000
/** However that is, none is asked for again for so long, milliseconds. */
const SPARE_WAIT_MS = 5000
/** One is made at random until it is where it is wanted. */
const PLACES_TRIED_MAX = 12

/**
 * The consumers of one reader of a log. One delivers, and one is in reserve on another server: when a server dies, a new one may have to wait for the
 * cluster's election, which takes seconds.
 */
export class Consumers {
  readonly #connection: Connection
  readonly #stream: string
  /** Servers that hold the log, and are up. */
  #hosts: ReadonlyArray<string> = []
  /** Servers whose copy of the log is suspect, the last one last. */
  #suspects: ReadonlyArray<string>
  #spare: (Consumer & { readonly sinceMs: number }) | undefined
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

  /** Says which servers hold the log just now. */
  found(hosts: ReadonlyArray<string>): void {
    this.#hosts = hosts
    // what was in the memory of one that went down is gone
    if (this.#spare !== undefined && !hosts.includes(this.#spare.host ?? "")) this.#spare = undefined
  }

  /** From now on consumers are to live elsewhere, where there is another server. */
  suspect(host: string): void {
    this.#suspects = [...this.#suspects.filter((other) => other !== host), host]
    if (this.#spare?.host === host) this.#drop()
  }

  /** One that delivers from this position on, or from an earlier one. Rejects where the cluster makes none at this moment. */
  async take(fromSeq: number, besides?: string): Promise<Consumer> {
    const spare = this.#spare
    if (spare !== undefined && spare.fromSeq <= fromSeq) {
      this.#spare = undefined
      return { ...spare, isNew: false }
    }
    this.#drop() // it begins too late
    // where all are suspect, the last one is
    if (this.#hosts.every((host) => this.#suspects.includes(host))) this.#suspects = this.#suspects.slice(-1)
    return this.#make(fromSeq, UNHEARD_MS_MAX, [
      ...this.#suspects,
      ...(besides === undefined ? [] : [besides]),
    ])
  }

  /** Sees to it that there is one in reserve, on another server than this one, that begins about here. */
  async keepSpare(besides: string | undefined, fromSeq: number): Promise<void> {
    const [former, nowMs] = [this.#spare, performance.now()]
    if (besides === undefined || this.#isClosed || nowMs - this.#spareTriedAtMs < SPARE_WAIT_MS) return
    const unwanted = [...this.#suspects, besides]
    if (this.#hosts.every((host) => unwanted.includes(host))) return
    const isNear = former !== undefined && fromSeq - former.fromSeq < SPARE_ENTRIES_MAX
    if (isNear && former.host !== besides && nowMs - former.sinceMs < SPARE_MS_MAX) return
    this.#spareTriedAtMs = nowMs
    try {
      const spare = await this.#make(fromSeq, 2 * SPARE_MS_MAX, unwanted)
      if (this.#isClosed || unwanted.includes(spare.host ?? besides)) return this.delete(spare)
      this.#drop()
      this.#spare = { ...spare, sinceMs: performance.now() }
    } catch (cause) {
      if (!(cause instanceof NoMoreConsumers)) return // it is tried again
      // somebody may have none at all, and needs this place
      this.#drop()
      this.#spareTriedAtMs = nowMs + NO_SPARE_MS
    }
  }

  delete({ name }: Consumer): void {
    if (!this.#connection.nats.isClosed())
      this.#connection.nats.publish(`$JS.API.CONSUMER.DELETE.${this.#stream}.${name}`)
  }

  close(): void {
    this.#isClosed = true
    this.#drop()
  }

  #drop(): void {
    if (this.#spare !== undefined) this.delete(this.#spare)
    this.#spare = undefined
  }

  /** On another server than these, where the cluster chooses one in time. */
  async #make(fromSeq: number, unheardMs: number, unwanted: ReadonlyArray<string>): Promise<Consumer> {
    const isChoice = this.#hosts.some((host) => !unwanted.includes(host))
    for (let left = PLACES_TRIED_MAX; ; left--) {
      const consumer = await this.#create(fromSeq, unheardMs)
      if (!isChoice || left <= 1 || !unwanted.includes(consumer.host ?? "")) return consumer
      this.delete(consumer)
    }
  }

  async #create(fromSeq: number, unheardMs: number): Promise<Consumer> {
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
        idle_heartbeat: HEARTBEAT_MS * 1e6,
        max_deliver: 1,
        mem_storage: true,
        num_replicas: 1,
        inactive_threshold: unheardMs * 1e6,
      },
    }
    const subject = `$JS.API.CONSUMER.CREATE.${this.#stream}.${name}`
    const reply = await this.#connection.nats
      .request(subject, JSON.stringify(request), { timeout: CREATE_MS_MAX })
      .catch((cause: unknown) => {
        const detail = cause instanceof Error ? cause.message : String(cause)
        throw new Error(`the servers make no consumer of the log: ${detail}`, { cause })
      })
    const { error, cluster } = reply.json<{
      readonly error?: { readonly description?: string; readonly err_code?: number }
      readonly cluster?: { readonly leader?: string }
    }>()
    if (error?.err_code === CONSUMERS_LIMIT) throw new NoMoreConsumers(error.description)
    if (error !== undefined) throw new Error(error.description ?? "the consumer was refused")
    return { name, inbox, host: cluster?.leader, fromSeq, isNew: true }
  }
}

/** The stream, or the account, has as many as it may have. */
class NoMoreConsumers extends Error {}

/** JetStream's code for that. */
const CONSUMERS_LIMIT = 10026
/** After that, none is kept in reserve for so long, milliseconds. */
const NO_SPARE_MS = 600_000
const CREATE_MS_MAX = 2000
