import type { ClientLimits } from "../protocol/limits.ts"
import type { Reads, SubmittedCall } from "../protocol/mode.ts"
import { type BatchDraft, Outbox, type CallRouteFunction } from "./outbox.ts"

/**
 * Soft limit on the number of query queues. There is one queue for each read consistency level. When the
 * limit is reached, the idle queues are removed.
 */
const QUERY_OUTBOXES_MAX = 16

/**
 * The queues of a client's unsent calls: one queue for commands, and one queue of queries for each read
 * consistency level. The queues are separate because their batches go to different replicas.
 */
export class Outboxes<Call extends SubmittedCall> {
  readonly commands: Outbox<Call>
  readonly #limits: ClientLimits
  readonly #routeOf: CallRouteFunction<Call> | undefined
  readonly #queries = new Map<string, { readonly reads: Reads; readonly outbox: Outbox<Call> }>()

  constructor(limits: ClientLimits, routeOf?: CallRouteFunction<Call>) {
    this.#routeOf = routeOf
    this.#limits = limits
    this.commands = new Outbox(limits, routeOf)
  }

  get queries(): Iterable<{ readonly reads: Reads; readonly outbox: Outbox<Call> }> {
    return this.#queries.values()
  }

  get isEmpty(): boolean {
    for (const { outbox } of this.#queries.values()) if (!outbox.isEmpty) return false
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
   * Returns the outbox for queries with this read consistency, or the command outbox if `reads` is undefined.
   */
  for(reads: Reads | undefined): Outbox<Call> {
    if (reads === undefined) return this.commands
    const id = typeof reads === "string" ? reads : String(reads.maxStalenessMs)
    let queries = this.#queries.get(id)
    if (queries === undefined) {
      // A caller may compute its staleness bounds, and never use the same one twice.
      if (this.#queries.size >= QUERY_OUTBOXES_MAX) this.#forgetIdle()
      this.#queries.set(id, (queries = { reads, outbox: new Outbox(this.#limits, this.#routeOf) }))
    }
    return queries.outbox
  }

  /**
   * Removes and returns the unsent batches whose deadline has passed at `nowMs`. If `nowMs` is omitted,
   * removes and returns all unsent batches.
   */
  drop(nowMs?: number): ReadonlyArray<BatchDraft<Call>> {
    return this.#all.flatMap((outbox) => (nowMs === undefined ? outbox.drop() : outbox.dropExpired(nowMs)))
  }

  #forgetIdle(): void {
    for (const [id, { outbox }] of this.#queries) if (outbox.isIdle) this.#queries.delete(id)
  }

  get #all(): ReadonlyArray<Outbox<Call>> {
    return [this.commands, ...[...this.#queries.values()].map(({ outbox }) => outbox)]
  }
}
