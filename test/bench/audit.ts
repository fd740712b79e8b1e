import { callAll } from "./callers.ts"

/** Increments one counter per key, and checks that no acknowledged call was lost or applied twice. */
export class Audit {
  readonly #counters: ReadonlyArray<AuditedCounter>

  /**
   * Each function in `adds` increments one key's counter, and resolves with its new value. No other caller
   * may use the counters meanwhile. `before` returns a key's initial value.
   */
  constructor(adds: ReadonlyArray<() => Promise<number>>, before: (key: number) => number = () => 0) {
    this.#counters = adds.map((add, key) => ({ add, acknowledged: before(key), unknown: 0 }))
  }

  get keys(): number {
    return this.#counters.length
  }

  /** Increments this key's counter. If the call rejects, it may still have taken effect. */
  async add(key: number): Promise<void> {
    const counter = this.#counters[key]
    if (counter === undefined) throw new Error(`Unknown key ${key}.`)
    try {
      await counter.add()
      counter.acknowledged++
    } catch (cause) {
      counter.unknown++
      throw cause
    }
  }

  /** Throws if a counter does not match its acknowledged calls. No call may be in flight. */
  async check(who: string): Promise<void> {
    await callAll({ calls: this.keys, open: OPEN }, (key) => this.#checkOne(key, who))
  }

  async #checkOne(key: number, who: string): Promise<void> {
    const counter = this.#counters[key]
    if (counter === undefined) return
    const { acknowledged, unknown } = counter
    const added = (await counter.add()) - 1
    counter.acknowledged++
    if (added < acknowledged || added > acknowledged + unknown)
      throw new Error(
        `${who}: the counter of key ${key} is ${added}; ${acknowledged} calls were acknowledged, and ${unknown} failed`,
      )
  }
}

/** The number of counters that are checked concurrently. */
const OPEN = 1000

interface AuditedCounter {
  readonly add: () => Promise<number>
  acknowledged: number
  /** Failed calls, which may or may not have taken effect. */
  unknown: number
}
