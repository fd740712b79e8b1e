import { eventHeadersOf } from "@lockstep/actor"
import { decode, Overloaded, type ReplicaId, type ValueForm } from "@lockstep/core"
import {
  EventSubscriber,
  type EventSubscriberOptions,
  KeySubscriber,
  type SubscriberInput,
  type VotedEvent,
} from "@lockstep/replication"
import { type EventSource, nextSubscriptionId } from "./event-source.ts"
import { Watches } from "./watches.ts"
import { realTime, TIMER_MS_MAX } from "../timing/real-time.ts"

/** An event that a subscription delivers. */
export interface ReceivedEvent<Event = unknown> {
  /** The key of the actor that has emitted the event. */
  readonly key: string
  /** The value that the command passed to `context.emit()`. */
  readonly event: Event
  /** Pass it as `after` to resume exactly after this event. Store it together with the event's effects. */
  readonly cursor: string
  /** The W3C trace context of the call that led to the event. Absent if that call had none. */
  readonly traceparent?: string
  /** The W3C `tracestate` of that call, if it had one. */
  readonly tracestate?: string
  /** The W3C `baggage` of that call: the entries that its client's `baggage` option names. */
  readonly baggage?: string
}

/**
 * The result of `client.events()`: an async iterable for one loop. The loop ends without an error at `break`, when
 * the `signal` aborts, and when the client closes.
 */
export interface EventSubscription<Event = unknown>
  extends AsyncIterable<ReceivedEvent<Event>>, AsyncDisposable {
  /**
   * Resolves when the replicas have confirmed where the subscription begins, with the cursor of that place.
   * The subscription delivers the events of every call that is made afterwards. Rejects like the loop, and with
   * Overloaded if the subscription ends first.
   */
  readonly started: Promise<string>
  /**
   * Asks for a newer cursor while the loop waits. With a `key`, the last cursor expires once the later events of other
   * actors are trimmed. `onCursor` gets a cursor after those. It is not called if there is none, or an event comes first.
   */
  advance(onCursor: (cursor: string) => void): void
}

/** The events to read, by the name of their class. */
export interface SubscriptionRequest {
  readonly type: string
  readonly key: string | undefined
  readonly after: string | undefined
  readonly form: ValueForm
  readonly signal: AbortSignal | undefined
  /** The number of voters that must send the same. */
  readonly quorum: number
  /** Whether the class's replicas vote. Their contracts may then require a larger quorum, as they do for calls. */
  readonly isVoted: boolean
  /** Calls `use` with the events of the class's group, if possible at once. Rejects if the lookup fails. */
  readonly withSource: (use: (source: EventSource) => void) => Promise<unknown>
}

/** A subscriber that is connected to its source. */
interface Feed {
  readonly subscriber: EventSubscriber | KeySubscriber
  /** Asks the voters for more. */
  poll(): void
  close(): void
}

type FeedOptions = Pick<EventSubscriberOptions, "type" | "after" | "quorumOf">

/** Performs the I/O for one subscriber. Polls only until it has started, and while its consumer waits. */
export class Subscription<Event> implements EventSubscription<Event> {
  readonly #request: SubscriptionRequest
  readonly #started = Promise.withResolvers<string>()
  readonly #events = this.#read()
  readonly #onAbort = (): void => this.#end()
  #running: Feed | undefined
  #waiting: PromiseWithResolvers<VotedEvent | undefined> | undefined
  #pollTimer: NodeJS.Timeout | undefined
  #startTimer: NodeJS.Timeout | undefined
  #ended: { readonly error: unknown } | undefined

  constructor(request: SubscriptionRequest) {
    this.#request = request
    this.started.catch(() => undefined) // the loop reports the error too
    request.signal?.addEventListener("abort", this.#onAbort)
    if (request.signal?.aborted === true) this.#end()
    else request.withSource((source) => this.#open(source)).catch((cause: unknown) => this.#end(cause))
  }

  get started(): Promise<string> {
    return this.#started.promise
  }

  advance(onCursor: (cursor: string) => void): void {
    const subscriber = this.#running?.subscriber
    // An error of the callback must not unwind the protocol. The microtask still precedes the next event.
    if (this.#waiting !== undefined && subscriber instanceof KeySubscriber)
      subscriber.advance((cursor) =>
        realTime.queueMicrotask(() => this.#ended === undefined && onCursor(cursor)),
      )
  }

  [Symbol.asyncIterator](): AsyncIterator<ReceivedEvent<Event>> {
    return {
      next: () => this.#events.next(),
      // A generator would wait for a pending `next()` before it returns.
      return: () => {
        this.#end()
        return this.#events.return(undefined)
      },
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#end()
  }

  async *#read(): AsyncGenerator<ReceivedEvent<Event>, undefined> {
    while (this.#ended === undefined) {
      const next = this.#running?.subscriber.take() ?? (await this.#wait())
      if (next === undefined) continue
      const { key, cursor, trace } = next
      const event = decode(next.event, this.#request.form) as Event // the compiler has checked the calls of `emit`
      yield { key, event, cursor, ...eventHeadersOf(trace) }
    }
    if (this.#ended.error !== undefined) throw this.#ended.error
  }

  #wait(): Promise<VotedEvent | undefined> {
    const { promise } = (this.#waiting = Promise.withResolvers())
    this.#advance()
    return promise
  }

  #open(source: EventSource): void {
    if (this.#ended !== undefined) return
    const { type, key, after, quorum, isVoted } = this.#request
    const { deadlineMs } = source
    const quorumOf = (voters: ReadonlyArray<ReplicaId>): number =>
      isVoted ? Math.max(quorum, source.votesFor(type, voters)) : quorum
    const options = { type, after, quorumOf }
    this.#running =
      key === undefined ? this.#openClass(source, options) : this.#openKey(source, { ...options, key })
    const onLate = (): void =>
      this.#end(notStartedError(type, `too few replicas replied within ${deadlineMs} ms`))
    this.#startTimer = realTime.setTimeout(onLate, Math.min(deadlineMs, TIMER_MS_MAX))
    this.#advance()
  }

  #openClass(source: EventSource, options: FeedOptions): Feed {
    const [{ client, known }, subscription] = [source, nextSubscriptionId()]
    const subscriber = new EventSubscriber({ ...options, ...known, client, subscription })
    const handle = (input: SubscriberInput): void => {
      subscriber.handle(input)
      this.#advance()
    }
    const link = source.open(subscription, { handle, end: (error) => this.#end(error) })
    const poll = (): void => {
      const nowMs = realTime.performance.now()
      for (const output of subscriber.poll(nowMs)) link.carryOut(output)
      this.#pollTimer = realTime.setTimeout(
        () => this.#advance(),
        Math.max(1, Math.ceil(subscriber.dueMs - nowMs)),
      )
    }
    return { subscriber, poll, close: () => link.close() }
  }

  #openKey(source: EventSource, options: FeedOptions & { readonly key: string }): Feed {
    const watches = Watches.of(source)
    const watcher = watches.watcherOf(options)
    const subscriber = new KeySubscriber({
      ...options,
      ...source.known,
      watcher,
      onChange: () => this.#advance(),
    })
    const release = watches.use({
      onError: (error) => this.#end(error),
      onExpanded: () => {
        subscriber.follow(watches.watcherOf(options), source.known)
        this.#advance()
      },
    })
    const close = (): void => {
      subscriber.withdraw()
      release()
    }
    return { subscriber, poll: () => subscriber.ask(), close }
  }

  #advance(): void {
    if (this.#running === undefined || this.#ended !== undefined) return
    const { subscriber } = this.#running
    const { start } = subscriber
    realTime.clearTimeout(this.#pollTimer)
    if (start !== undefined) {
      realTime.clearTimeout(this.#startTimer)
      this.#started.resolve(start)
      if (this.#waiting === undefined) return
      const next = subscriber.take()
      if (next !== undefined) return this.#wake(next)
    }
    if (subscriber.error !== undefined) return this.#end(subscriber.error)
    this.#running.poll()
  }

  #wake(next?: VotedEvent): void {
    this.#waiting?.resolve(next)
    this.#waiting = undefined
  }

  #end(error?: unknown): void {
    if (this.#ended !== undefined) return
    this.#ended = { error }
    realTime.clearTimeout(this.#pollTimer)
    realTime.clearTimeout(this.#startTimer)
    this.#request.signal?.removeEventListener("abort", this.#onAbort)
    this.#running?.close()
    this.#started.reject(error ?? notStartedError(this.#request.type, "it was ended first"))
    this.#wake()
  }
}

function notStartedError(type: string, reason: string): Overloaded {
  return new Overloaded(
    `The subscription to the events of ${type} has not started: ${reason}`,
    "Nothing was read; subscribe again with an open client, when the group's replicas are available",
  )
}
