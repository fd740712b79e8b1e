import type { ClientLimits } from "../protocol/limits.ts"
import type { Reads, SubmittedCall } from "../protocol/mode.ts"
import { type BatchDraft, SendQueue, type CallRouteFunction } from "./send-queue.ts"

/**
 * Soft limit on the number of query queues. There is one queue for each read consistency level. When the
 * limit is reached, the idle queues are removed.
 */
const QUERY_QUEUES_MAX = 16

/**
 * The queues of a client's unsent calls: one queue for commands, and one queue of queries for each read
 * consistency level. The queues are separate because their batches go to different replicas.
 */
export class SendQueues<Call extends SubmittedCall> {
  readonly commands: SendQueue<Call>
  readonly #limits: ClientLimits
  readonly #routeOf: CallRouteFunction<Call> | undefined
  readonly #queries = new Map<string, { readonly reads: Reads; readonly queue: SendQueue<Call> }>()

  constructor(limits: ClientLimits, routeOf?: CallRouteFunction<Call>) {
    this.#routeOf = routeOf
    this.#limits = limits
    this.commands = new SendQueue(limits, routeOf)
  }

  get queries(): Iterable<{ readonly reads: Reads; readonly queue: SendQueue<Call> }> {
    return this.#queries.values()
  }

  get isEmpty(): boolean {
    for (const { queue } of this.#queries.values()) if (!queue.isEmpty) return false
    return this.commands.isEmpty
  }

  get counts(): { readonly waiting: number; readonly unsent: number } {
    let [waiting, unsent] = [0, 0]
    for (const { counts } of this.#all) {
      waiting += counts.waiting
      unsent += counts.unsent
    }
    return { waiting, unsent }
  }

  /**
   * Returns the queue for queries with this read consistency, or the command queue if `reads` is undefined.
   */
  for(reads: Reads | undefined): SendQueue<Call> {
    if (reads === undefined) return this.commands
    const id = typeof reads === "string" ? reads : String(reads.maxStalenessMs)
    let queries = this.#queries.get(id)
    if (queries === undefined) {
      // A caller may compute its staleness bounds, and never use the same one twice.
      if (this.#queries.size >= QUERY_QUEUES_MAX) this.#forgetIdle()
      this.#queries.set(id, (queries = { reads, queue: new SendQueue(this.#limits, this.#routeOf) }))
    }
    return queries.queue
  }

  /**
   * Removes and returns the unsent batches whose deadline has passed at `nowMs`. If `nowMs` is omitted,
   * removes and returns all unsent batches.
   */
  drop(nowMs?: number): ReadonlyArray<BatchDraft<Call>> {
    return this.#all.flatMap((queue) => (nowMs === undefined ? queue.drop() : queue.dropExpired(nowMs)))
  }

  #forgetIdle(): void {
    for (const [id, { queue }] of this.#queries) if (queue.isIdle) this.#queries.delete(id)
  }

  get #all(): ReadonlyArray<SendQueue<Call>> {
    return [this.commands, ...[...this.#queries.values()].map(({ queue }) => queue)]
  }
}
