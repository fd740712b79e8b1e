import { invariant, partitionOf } from "@lockstep/core"
import { statedCountOf, Watcher } from "@lockstep/replication"
import { type EventLink, type EventSource, nextSubscriptionId, OTHER_SUBSCRIPTIONS } from "./event-source.ts"
import { realTime } from "../timing/real-time.ts"

/** A subscription or a wait that has questions at the watchers. */
interface WatchUser {
  readonly onError: (error: unknown) => void
  /** The watchers have been dropped, because the group has split. The user must ask at a new one. */
  readonly onExpanded: () => void
}

/** Performs the I/O for the watchers of one source. All keyed subscriptions and waits for runs share them. */
export class Watches {
  static readonly #all = new WeakMap<EventSource, Watches>()
  readonly #source: EventSource
  readonly #link: EventLink
  /** The watchers, one for each partition and class. */
  readonly #watchers = new Map<string, Watcher>()
  readonly #users = new Set<WatchUser>()
  #timer: NodeJS.Timeout | undefined
  #isPollDue = false

  static of(source: EventSource): Watches {
    const watches = Watches.#all.get(source) ?? new Watches(source)
    Watches.#all.set(source, watches)
    return watches
  }

  private constructor(source: EventSource) {
    this.#source = source
    this.#link = source.open(OTHER_SUBSCRIPTIONS, {
      handle: (input) => {
        if (input._tag === "Expanded") return this.#expand()
        const nowMs = realTime.performance.now()
        for (const watcher of this.#watchers.values()) watcher.handle(input, nowMs)
        this.#pollSoon()
      },
      end: (error) => this.#users.forEach(({ onError }) => onError(error)),
    })
  }

  watcherOf(actor: { readonly type: string; readonly key: string }): Watcher {
    const [{ type }, { client, known }] = [actor, this.#source]
    const { logIds, rosters, tags } = known
    const partition = partitionOf(actor, { partitions: logIds.length, tags })
    const [name, logId, roster] = [`${partition} ${type}`, logIds[partition], rosters[partition]]
    invariant(logId !== undefined && roster !== undefined, "each partition has a log and a roster")
    const watcher =
      this.#watchers.get(name) ??
      new Watcher({
        client,
        type,
        partition,
        logId,
        roster,
        partitions: statedCountOf(known),
        nextId: nextSubscriptionId,
        onAsk: () => this.#pollSoon(),
      })
    this.#watchers.set(name, watcher)
    return watcher
  }

  /** Registers a user. It must call the result when it has withdrawn its last question. */
  use(user: WatchUser): () => void {
    this.#users.add(user)
    return () => {
      this.#users.delete(user)
      if (this.#users.size === 0) realTime.clearTimeout(this.#timer)
    }
  }

  #expand(): void {
    this.#watchers.clear()
    for (const { onExpanded } of this.#users) onExpanded()
  }

  #pollSoon(): void {
    if (!this.#isPollDue) this.#source.defer(() => this.#poll())
    this.#isPollDue = true
  }

  #poll(): void {
    this.#isPollDue = false
    realTime.clearTimeout(this.#timer)
    const nowMs = realTime.performance.now()
    let dueMs = Number.POSITIVE_INFINITY
    for (const watcher of this.#watchers.values()) {
      for (const output of watcher.poll(nowMs)) this.#link.carryOut(output)
      dueMs = Math.min(dueMs, watcher.dueMs)
    }
    // Deferred, so that replies that arrived during a pause of this process are read before any timeout.
    if (dueMs < Number.POSITIVE_INFINITY)
      this.#timer = realTime.setTimeout(() => this.#pollSoon(), Math.max(1, Math.ceil(dueMs - nowMs)))
  }
}
