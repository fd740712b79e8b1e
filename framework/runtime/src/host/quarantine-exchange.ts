import type { QuarantinedMethod } from "@lockstep/actor"

type Methods = ReadonlyArray<QuarantinedMethod>

/** Passes the quarantines of a state machine between the partitions that one replica hosts. */
export class QuarantineExchange {
  /** The methods that each listener's partition has shared. */
  readonly #partitions = new Map<(all: Methods) => void, Methods>()

  /** Replaces the methods of the listener's partition, and tells the listeners. */
  share(listener: (all: Methods) => void, methods: Methods): void {
    const isNews = methods.length > 0 || (this.#partitions.get(listener)?.length ?? 0) > 0
    this.#partitions.set(listener, methods)
    const all = [...this.#partitions.values()].flat()
    for (const each of isNews ? this.#partitions.keys() : [listener]) each(all)
  }

  leave(listener: (all: Methods) => void): void {
    if (!this.#partitions.has(listener)) return
    this.share(listener, [])
    this.#partitions.delete(listener)
  }
}
