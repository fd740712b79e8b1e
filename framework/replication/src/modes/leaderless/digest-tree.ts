import { digest, PackedMap } from "@lockstep/core"
import { hashBucketOfActor, BUCKETS_PER_RANGE } from "./placement-ring.ts"

/**
 * Digests are summed modulo this value. An accidental collision has probability 2^-48, and this mode does not
 * tolerate Byzantine replicas anyway.
 */
const MODULUS = 2 ** 48
/** Maximum number of changed rows whose digest computation is deferred. */
const CHANGED_MAX = 4096

/**
 * A Merkle tree that replicas compare during anti-entropy. Its three levels are hash ranges, buckets within a
 * range, and actors within a bucket. Unlike the `StateTree` used for checkpoints, this tree stores the actor
 * ids, outside the heap. Empty ranges and buckets are omitted.
 */
export class DigestTree {
  readonly #ranges = new Map<number, number>()
  readonly #buckets = new Map<number, number>()
  readonly #actors = new Map<number, PackedMap>()
  /**
   * Changes that are not yet hashed. Hashing is deferred until the tree is read, which saves work for
   * frequently written actors.
   */
  readonly #changed = new Map<string, Uint8Array | undefined>()

  /**
   * Records the current version of actor `id`. `head` is the encoded version vector; hashing it is enough,
   * because equal versions imply equal state. If `head` is undefined, removes the actor from the tree.
   */
  set(id: string, head: Uint8Array | undefined): void {
    this.#changed.set(id, head)
    if (head === undefined || this.#changed.size >= CHANGED_MAX) this.#refresh()
  }

  has(id: string): boolean {
    return this.#changed.has(id) || this.#actors.get(hashBucketOfActor(id))?.get(id) !== undefined
  }

  ranges(): ReadonlyMap<number, number> {
    this.#refresh()
    return this.#ranges
  }

  buckets(range: number): ReadonlyArray<readonly [bucket: number, digest: number]> {
    this.#refresh()
    const found: Array<readonly [number, number]> = []
    for (let bucket = range * BUCKETS_PER_RANGE; bucket < (range + 1) * BUCKETS_PER_RANGE; bucket++) {
      const sum = this.#buckets.get(bucket)
      if (sum !== undefined) found.push([bucket, sum])
    }
    return found
  }

  actors(bucket: number): ReadonlyMap<string, number> {
    this.#refresh()
    return new Map(this.#actors.get(bucket)?.entries())
  }

  digestOf(id: string): number | undefined {
    this.#refresh()
    return this.#actors.get(hashBucketOfActor(id))?.get(id)
  }

  idsOf(range: number): ReadonlyArray<string> {
    return this.buckets(range).flatMap(([bucket]) => Array.from(this.actors(bucket).keys()))
  }

  #refresh(): void {
    if (this.#changed.size === 0) return
    for (const [id, head] of this.#changed) {
      const bucket = hashBucketOfActor(id)
      const actors = this.#actors.getOrInsertComputed(bucket, () => new PackedMap())
      const now = head === undefined ? 0 : digestOf(id, head)
      const difference = now - (actors.get(id) ?? 0)
      if (head === undefined) actors.delete(id)
      else actors.set(id, now)
      add(this.#buckets, bucket, difference)
      add(this.#ranges, Math.floor(bucket / BUCKETS_PER_RANGE), difference)
    }
    this.#changed.clear()
  }
}

/** Returns a 48-bit digest of an actor's id and version. Never 0, which stands for an absent actor. */
function digestOf(id: string, head: Uint8Array): number {
  return Number.parseInt(digest(digest(head) + id).slice(0, 12), 16) || 1
}

function add<Key>(sums: Map<Key, number>, key: Key, difference: number): void {
  const sum = ((sums.get(key) ?? 0) + difference + MODULUS) % MODULUS
  if (sum === 0) sums.delete(key)
  else sums.set(key, sum)
}
