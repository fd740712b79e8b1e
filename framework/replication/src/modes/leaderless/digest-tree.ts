import { digest } from "@lockstep/core"
import { bucketOf, RANGE_BUCKETS } from "./ring.ts"

/** Digests are sums below this: two differ by accident once in 2^48 times, and replicas of this mode do not lie. */
const MODULUS = 2 ** 48
/** Rows whose digests are not taken yet, at most. */
const CHANGED_MAX = 4096

/** Digests of ranges, of their buckets, and of the actors in these. Unlike the tree of a checkpoint, it knows the actors' ids. What is empty is left out. */
export class DigestTree {
  readonly #ranges = new Map<number, number>()
  readonly #buckets = new Map<number, number>()
  readonly #actors = new Map<number, Map<string, number>>()
  /** An actor that changes all the time is digested when somebody asks. */
  readonly #changed = new Map<string, Uint8Array | undefined>()

  /** `head` states the version, which determines the row. Without one, the actor is gone. */
  set(id: string, head: Uint8Array | undefined): void {
    this.#changed.set(id, head)
    if (head === undefined || this.#changed.size >= CHANGED_MAX) this.#refresh()
  }

  has(id: string): boolean {
    return this.#changed.has(id) || this.#actors.get(bucketOf(id))?.has(id) === true
  }

  ranges(): ReadonlyMap<number, number> {
    this.#refresh()
    return this.#ranges
  }

  buckets(range: number): ReadonlyArray<readonly [bucket: number, digest: number]> {
    this.#refresh()
    const found: Array<readonly [number, number]> = []
    for (let bucket = range * RANGE_BUCKETS; bucket < (range + 1) * RANGE_BUCKETS; bucket++) {
      const sum = this.#buckets.get(bucket)
      if (sum !== undefined) found.push([bucket, sum])
    }
    return found
  }

  actors(bucket: number): ReadonlyMap<string, number> {
    this.#refresh()
    return this.#actors.get(bucket) ?? new Map<string, number>()
  }

  idsOf(range: number): ReadonlyArray<string> {
    return this.buckets(range).flatMap(([bucket]) => Array.from(this.actors(bucket).keys()))
  }

  #refresh(): void {
    if (this.#changed.size === 0) return
    for (const [id, head] of this.#changed) {
      const bucket = bucketOf(id)
      const actors = this.#actors.get(bucket) ?? new Map<string, number>()
      const difference = (head === undefined ? 0 : digestOf(id, head)) - (actors.get(id) ?? 0)
      this.#actors.set(bucket, actors)
      add(actors, id, difference)
      add(this.#buckets, bucket, difference)
      add(this.#ranges, Math.floor(bucket / RANGE_BUCKETS), difference)
    }
    this.#changed.clear()
  }
}

/** Never 0. */
function digestOf(id: string, head: Uint8Array): number {
  return Number.parseInt(digest(digest(head) + id).slice(0, 12), 16) || 1
}

function add<Key>(sums: Map<Key, number>, key: Key, difference: number): void {
  const sum = ((sums.get(key) ?? 0) + difference + MODULUS) % MODULUS
  if (sum === 0) sums.delete(key)
  else sums.set(key, sum)
}
