import type { DeferredMessages } from "./deferred-messages.ts"
import { type Delivery, deliveryCodec } from "./inbox.ts"
import { isLooping } from "./message.ts"
import { MinHeap } from "./min-heap.ts"
import type { RowObserver, RowStore, RowTable } from "./row-store.ts"

/** The messages that wait for one class. */
interface ClassQueue {
  /** May hold deliveries that have since left. They are skipped. */
  readonly heap: MinHeap<Delivery>
  size: number
  looping: number
}

/** A heap is rebuilt when it holds this many more stale deliveries than current ones. */
const STALE_MIN = 1024

/** The inbox of a partition, indexed by receiving class, so that no class has to wait for another. */
export class WaitingMessages {
  readonly rows: RowTable<number, Delivery>
  /** Their rows stay in the inbox, but their queues lack them. */
  readonly deferred: DeferredMessages
  readonly #queues = new Map<string, ClassQueue>()

  constructor(store: RowStore, observer: RowObserver<Delivery>, deferred: DeferredMessages) {
    this.deferred = deferred
    this.rows = store.numbered("i", deliveryCodec, {
      added: (delivery) => {
        observer.added(delivery)
        this.#index(delivery)
      },
      removed: (delivery) => {
        observer.removed(delivery)
        this.#unindex(delivery)
        deferred.forget(delivery)
      },
    })
  }

  hasLoopFor(type: string): boolean {
    return (this.#queues.get(type)?.looping ?? 0) > 0
  }

  /** Returns the earliest delivery that is the first of its class, and passes the test. Skips the deferred ones. */
  first(nowMs: number, isEligible: (delivery: Delivery) => boolean): Delivery | undefined {
    const { deferred } = this
    for (const delivery of deferred.takeReleased(nowMs))
      this.#queues.get(delivery.message.type)?.heap.push(delivery)
    let earliest: Delivery | undefined
    for (const { heap } of this.#queues.values()) {
      while (heap.first !== undefined && (!this.#isCurrent(heap.first) || deferred.defer(heap.first, nowMs)))
        heap.removeFirst()
      const { first } = heap
      if (first !== undefined && first.number < (earliest?.number ?? Infinity) && isEligible(first))
        earliest = first
    }
    return earliest
  }

  #isCurrent(delivery: Delivery): boolean {
    return this.rows.get(delivery.number) === delivery
  }

  #index(delivery: Delivery): void {
    const { message } = delivery
    let queue = this.#queues.get(message.type)
    if (queue === undefined)
      this.#queues.set(message.type, (queue = { heap: new MinHeap(isBefore), size: 0, looping: 0 }))
    if (queue.heap.size > 2 * queue.size + STALE_MIN) queue.heap.retain((one) => this.#isCurrent(one))
    queue.heap.push(delivery)
    queue.size++
    if (isLooping(message)) queue.looping++
  }

  #unindex({ message }: Delivery): void {
    const queue = this.#queues.get(message.type) as ClassQueue // the index follows the rows
    if (isLooping(message)) queue.looping--
    if (--queue.size === 0) this.#queues.delete(message.type)
  }
}

function isBefore(a: Delivery, b: Delivery): boolean {
  return a.number < b.number
}
