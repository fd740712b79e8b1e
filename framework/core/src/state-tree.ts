import { binaryDigest, digest } from "./digest.ts"
import type { Digest } from "./ids.ts"

/**
 * Number of buckets (leaves) in the Merkle tree of a replica's state. Each row of the state belongs to one
 * bucket, chosen by a hash of the row's id. Changing a row therefore requires rehashing only one bucket.
 */
export const STATE_TREE_BUCKET_COUNT = 4096
/**
 * Number of buckets under each intermediate node of the Merkle tree. With this intermediate level, updating
 * the root does not require hashing the digests of all buckets.
 */
const BUCKETS_PER_GROUP = 64

/**
 * A Merkle tree over the rows (id and bytes) that make up a replica's state. The tree's leaves are buckets of
 * rows, and each bucket can be verified on its own. Two trees have the same root digest if and only if they
 * hold the same rows.
 *
 * The time to update the root digest grows with the number of changes, not with the size of the state. The
 * tree stores only 64 bytes per row: a hash of the row's id and a hash of the row's bytes.
 */
export class StateTree {
  readonly #buckets = Array<Bucket | undefined>(STATE_TREE_BUCKET_COUNT).fill(undefined)
  readonly #digests = Array<Digest>(STATE_TREE_BUCKET_COUNT).fill(EMPTY_BUCKET)
  readonly #groups: Array<Digest> = [...EMPTY_GROUPS]
  /**
   * `#stale` holds the buckets whose rows have changed since they were last hashed. `#fresh` holds the
   * buckets that have been rehashed, but whose parent node in the tree (a group of buckets) has not.
   */
  readonly #stale = new Set<number>()
  readonly #fresh = new Set<number>()
  /** For each prefix of ids, the number of its rows in each bucket. A prefix ends with the second NUL of an id. */
  readonly #counts = new Map<string, Int32Array>()
  #size = 0

  /** Number of rows. */
  get size(): number {
    return this.#size
  }

  has(id: string): boolean {
    const name = binaryDigest(id)
    return this.#buckets[indexOf(name)]?.has(name) === true
  }

  /** Whether the row with this id has exactly these bytes. */
  holds(id: string, bytes: Uint8Array): boolean {
    const name = binaryDigest(id)
    return this.#buckets[indexOf(name)]?.has(name, binaryDigest(bytes)) === true
  }

  /**
   * Whether `ids` includes every row of the bucket whose id starts with `prefix`. All of `ids` must start with that
   * prefix, which must end with its second NUL.
   */
  isCoveredBy(bucket: number, prefix: string, ids: ReadonlySet<string>): boolean {
    let missing = this.#counts.get(prefix)?.[bucket] ?? 0
    for (const id of ids) if (this.has(id)) missing--
    return missing <= 0
  }

  /** Inserts or updates a row. Returns whether the tree changed. */
  set(id: string, bytes: Uint8Array): boolean {
    const name = binaryDigest(id)
    const index = indexOf(name)
    const change = (this.#buckets[index] ??= new Bucket()).set(name, binaryDigest(bytes))
    if (change === "same") return false
    if (change === "new") this.#count(id, index, 1)
    this.#stale.add(index)
    return true
  }

  /** Removes a row. Returns whether it existed. */
  delete(id: string): boolean {
    const name = binaryDigest(id)
    const index = indexOf(name)
    if (this.#buckets[index]?.delete(name) !== true) return false
    this.#count(id, index, -1)
    this.#stale.add(index)
    return true
  }

  #count(id: string, bucket: number, change: 1 | -1): void {
    this.#size += change
    const prefix = id.slice(0, id.indexOf("\0", id.indexOf("\0") + 1) + 1)
    const counts = this.#counts.getOrInsertComputed(prefix, () => new Int32Array(STATE_TREE_BUCKET_COUNT))
    counts[bucket] = (counts[bucket] ?? 0) + change
  }

  /**
   * Rehashes up to `bucketsMax` buckets whose rows have changed. Call it in small steps, so that a later
   * request for the root digest has little left to hash. Returns true if no changed buckets remain.
   */
  refresh(bucketsMax = Number.POSITIVE_INFINITY): boolean {
    let left = bucketsMax
    for (const index of this.#stale) {
      if (left-- <= 0) return false
      this.#digests[index] = this.#buckets[index]?.digest() ?? EMPTY_BUCKET
      this.#stale.delete(index)
      this.#fresh.add(index)
    }
    return true
  }

  /** Returns the digest of every bucket, by bucket index. */
  bucketDigests(): ReadonlyArray<Digest> {
    this.refresh()
    const groups = new Set([...this.#fresh].map((index) => Math.floor(index / BUCKETS_PER_GROUP)))
    for (const group of groups) this.#groups[group] = groupDigest(this.#digests, group)
    this.#fresh.clear()
    return this.#digests
  }

  /** Returns the new digests of the buckets that changed since digests were last requested. */
  takeChanges(): ReadonlyMap<number, Digest> {
    this.refresh()
    const changed = [...this.#fresh]
    const digests = this.bucketDigests()
    return new Map(changed.map((index) => [index, digests[index] ?? EMPTY_BUCKET]))
  }

  /** Returns the root digest over all rows. */
  root(): Digest {
    this.bucketDigests()
    return digest(this.#groups.join(""))
  }
}

/** Returns the index of the bucket that a row permanently belongs to. */
export function bucketOf(id: string): number {
  return indexOf(binaryDigest(id))
}

/** Returns the digest of a bucket that contains exactly these rows. */
export function bucketDigest(rows: ReadonlyMap<string, Uint8Array>): Digest {
  const bucket = new Bucket()
  for (const [id, bytes] of rows) bucket.set(binaryDigest(id), binaryDigest(bytes))
  return bucket.digest()
}

/** Computes a state tree's root digest from its bucket digests. */
export function rootDigestOf(buckets: ReadonlyArray<Digest>): Digest {
  return digest(EMPTY_GROUPS.map((_, group) => groupDigest(buckets, group)).join(""))
}

/** The rows of one bucket, as a sorted, packed array of (id hash, content hash) records. */
class Bucket {
  #records = Buffer.alloc(RECORD)
  #length = 0

  /** Whether the row whose id hash is `name` exists, and has the content hash `row` if that is given. */
  has(name: Hash, row?: Hash): boolean {
    const at = this.#offsetOf(name)
    return this.#isAt(at, name) && (row === undefined || this.#isAt(at + HASH, row))
  }

  set(name: Hash, row: Hash): "new" | "changed" | "same" {
    const at = this.#offsetOf(name)
    if (this.#isAt(at, name)) {
      if (this.#isAt(at + HASH, row)) return "same"
      this.#write(at + HASH, row)
      return "changed"
    }
    if (this.#length === this.#records.length) this.#resize()
    this.#records.copyWithin(at + RECORD, at, this.#length)
    this.#write(at, name)
    this.#write(at + HASH, row)
    this.#length += RECORD
    return "new"
  }

  delete(name: Hash): boolean {
    const at = this.#offsetOf(name)
    if (!this.#isAt(at, name)) return false
    this.#records.copyWithin(at, at + RECORD, this.#length)
    this.#length -= RECORD
    if (2 * (this.#length + RECORD) < this.#records.length) this.#resize()
    return true
  }

  digest(): Digest {
    return this.#length === 0 ? EMPTY_BUCKET : digest(this.#records.subarray(0, this.#length))
  }

  /** Leaves room for a quarter more rows. These records are what a replica keeps in memory for every row on disk. */
  #resize(): void {
    const records = Buffer.alloc(this.#length + RECORD * Math.floor(1 + this.#length / RECORD / 4))
    this.#records.copy(records, 0, 0, this.#length)
    this.#records = records
  }

  /** Returns the offset at which the record for this id hash is, or would be inserted. */
  #offsetOf(name: Hash): number {
    let [low, high] = [0, this.#length / RECORD]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.#compare(name, middle * RECORD) > 0) low = middle + 1
      else high = middle
    }
    return low * RECORD
  }

  #isAt(at: number, one: Hash): boolean {
    return at < this.#length && this.#compare(one, at) === 0
  }

  #compare(one: Hash, at: number): number {
    let order = 0
    for (let i = 0; order === 0 && i < HASH; i++) order = one.charCodeAt(i) - (this.#records[at + i] ?? 0)
    return order
  }

  #write(at: number, one: Hash): void {
    for (let i = 0; i < HASH; i++) this.#records[at + i] = one.charCodeAt(i)
  }
}

const HASH = 32
const RECORD = 2 * HASH

/** The bytes of a SHA-256 hash as Latin-1 text. Creating and comparing Buffers would take longer than hashing. */
type Hash = string

function indexOf(name: Hash): number {
  return (name.charCodeAt(0) << 4) | (name.charCodeAt(1) >>> 4)
}

function groupDigest(buckets: ReadonlyArray<Digest>, group: number): Digest {
  return digest(buckets.slice(group * BUCKETS_PER_GROUP, (group + 1) * BUCKETS_PER_GROUP).join(""))
}

/** The digest of a bucket without rows. */
export const EMPTY_BUCKET: Digest = digest("an empty bucket")
const EMPTY_GROUPS: ReadonlyArray<Digest> = Array.from(
  { length: STATE_TREE_BUCKET_COUNT / BUCKETS_PER_GROUP },
  () => digest(EMPTY_BUCKET.repeat(BUCKETS_PER_GROUP)),
)
