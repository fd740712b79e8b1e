import { type Operation, canonicalJsonOf } from "./history.ts"

/** Sentinel for a missing call id or rank. */
export const NO_INDEX = -1

/**
 * The calls on one object that the linearizability search has not yet added to the order that it is building.
 *
 * Completed calls and calls with an unknown outcome are in two separate linked lists, each sorted by start
 * time. A removed call keeps its neighbour links, so calls can be restored in reverse order (Knuth's dancing
 * links).
 */
export class UnlinearizedCalls<Input, Output> {
  readonly count: number
  /**
   * Number of completed calls. Completed calls have the ids from 0 to `returned - 1`. Calls with an unknown
   * outcome have the higher ids.
   */
  readonly returned: number
  readonly #operations: ReadonlyArray<Operation<Input, Output>>
  readonly #ranks: Int32Array
  /** The return times of the completed calls, in ascending order. */
  readonly #returns: Float64Array
  /**
   * For each call with an unknown outcome, the id of the previous call that has the same input and also has
   * an unknown outcome. Such calls are interchangeable, so the search tries only the earliest remaining one.
   */
  readonly #twins: Int32Array
  readonly #isRemoved: Uint8Array
  /**
   * The "next" pointers of two linked lists, indexed by call id. One list holds the completed calls, and the
   * other holds the calls with an unknown outcome. The last two array slots are the heads of the lists.
   */
  readonly #next: Int32Array
  readonly #previous: Int32Array

  constructor(operations: ReadonlyArray<Operation<Input, Output>>) {
    const byCall = operations.toSorted((a, b) => a.call - b.call)
    const returned = byCall.filter((operation) => operation.return !== undefined)
    this.#operations = [...returned, ...byCall.filter((operation) => operation.return === undefined)]
    this.count = operations.length
    this.returned = returned.length
    const byReturn = returned.map((operation, id) => ({ id, at: operation.return ?? Infinity }))
    byReturn.sort((a, b) => a.at - b.at)
    this.#returns = Float64Array.from(byReturn, ({ at }) => at)
    this.#ranks = new Int32Array(this.count).fill(NO_INDEX)
    for (const [rank, { id }] of byReturn.entries()) this.#ranks[id] = rank
    this.#twins = findTwins(this.#operations, this.returned)
    this.#isRemoved = new Uint8Array(this.count)
    this.#next = new Int32Array(this.count + 2)
    this.#previous = new Int32Array(this.count + 2)
    this.reset()
  }

  /** Restores all removed calls. */
  reset(): void {
    this.#isRemoved.fill(0)
    this.#link(this.count, 0, this.returned)
    this.#link(this.count + 1, this.returned, this.count)
  }

  operation(id: number): Operation<Input, Output> {
    return this.#operations[id] as Operation<Input, Output> // ids come from this class
  }

  /**
   * Returns the call's index when the completed calls are sorted by return time. Returns {@link NO_INDEX} if
   * the call's outcome is unknown.
   */
  rank(id: number): number {
    return this.#ranks[id] ?? NO_INDEX
  }

  /**
   * Returns the ids of the completed calls that the search may order next. A call qualifies if it is not
   * ordered yet and started no later than a cutoff time. The cutoff is the return time at index `rank` in the
   * sorted list of all return times.
   */
  eligible(rank: number): ReadonlyArray<number> {
    return this.#takeWhile(this.count, ({ call }) => call <= this.#returnTimeOf(rank))
  }

  /**
   * Like {@link eligible}, but returns calls whose outcome is unknown. If several of these calls have the
   * same input, only the earliest one is returned.
   */
  eligibleIndeterminate(rank: number): ReadonlyArray<number> {
    return this.#takeWhile(this.count + 1, ({ call }) => call <= this.#returnTimeOf(rank)).filter((id) => {
      const twin = this.#twins[id] ?? NO_INDEX
      return twin === NO_INDEX || this.#isRemoved[twin] === 1
    })
  }

  /**
   * Returns the ids of the `count` earliest completed calls that the search has not ordered yet. Returns
   * fewer ids if fewer calls remain.
   */
  first(count: number): ReadonlyArray<number> {
    let left = count
    return this.#takeWhile(this.count, () => left-- > 0)
  }

  remove(id: number): void {
    const [before, after] = [this.#previous[id] ?? NO_INDEX, this.#next[id] ?? NO_INDEX]
    this.#next[before] = after
    this.#previous[after] = before
    this.#isRemoved[id] = 1
  }

  /** Undoes the most recent `remove`. */
  restore(id: number): void {
    this.#next[this.#previous[id] ?? NO_INDEX] = id
    this.#previous[this.#next[id] ?? NO_INDEX] = id
    this.#isRemoved[id] = 0
  }

  #returnTimeOf(rank: number): number {
    return this.#returns[rank] ?? Infinity
  }

  /**
   * Walks the linked list whose sentinel node is `end`. Returns the call ids before the first call that fails
   * `predicate`.
   */
  #takeWhile(
    end: number,
    predicate: (operation: Operation<Input, Output>) => boolean,
  ): ReadonlyArray<number> {
    const ids: Array<number> = []
    let id = this.#next[end] ?? end
    while (id !== end && predicate(this.operation(id))) {
      ids.push(id)
      id = this.#next[id] ?? end
    }
    return ids
  }

  /** Builds a circular linked list from the sentinel node `end` and the call ids in `[from, to)`. */
  #link(end: number, from: number, to: number): void {
    let before = end
    for (let id = from; id < to; id++) {
      this.#previous[id] = before
      this.#next[before] = id
      before = id
    }
    this.#next[before] = end
    this.#previous[end] = before
  }
}

function findTwins(operations: ReadonlyArray<Operation>, from: number): Int32Array {
  const latest = new Map<string, number>()
  const found = new Int32Array(operations.length).fill(NO_INDEX)
  for (const [id, { input }] of operations.entries()) {
    if (id < from) continue
    const text = canonicalJsonOf(input)
    found[id] = latest.get(text) ?? NO_INDEX
    latest.set(text, id)
  }
  return found
}
