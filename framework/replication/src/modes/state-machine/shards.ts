import { bucketDigest, type Digest, ErasureCode, Malformed, unlessMalformed } from "@lockstep/core"
import {
  decodeBucket,
  encodeBucket,
  bucketOfRow,
  shardRowId,
  shardIndexOfRowId,
} from "../../storage/bucket.ts"
import type { StagedBucket } from "../../protocol/checkpoint.ts"
import type { Coding } from "../../storage/erasure-coded.ts"

/** The shard index of a replica that stores no shard. */
const NO_SLOT = -1

/** Erasure-codes checkpoints into one shard per voter, and reassembles them. */
export class CheckpointShards {
  readonly #code: ErasureCode
  /**
   * All rows of the last checkpoint, by bucket. They stay in memory because a bucket is encoded as a whole.
   */
  readonly #buckets = new Map<number, Map<string, Uint8Array>>()
  #slot = NO_SLOT

  constructor(coding: Coding) {
    this.#code = new ErasureCode(coding)
  }

  /** Number of shards needed to restore a bucket. */
  get needed(): number {
    return this.#code.data
  }

  /** Returns the ids of the last checkpoint's rows in one bucket. */
  ids(bucket: number): Iterable<string> {
    return this.#buckets.get(bucket)?.keys() ?? []
  }

  /** Adds a row of the checkpoint that the replica starts from. */
  restore(id: string, bytes: Uint8Array): void {
    this.#bucket(bucketOfRow(id)).set(id, bytes)
  }

  /**
   * Applies changed rows, and returns this replica's new shards of the affected buckets. `slot` is the index
   * of the shard that this replica stores, or −1 if the replica stores none. If `slot` differs from the
   * previous call, the result replaces the shards of all buckets.
   */
  take(
    changes: ReadonlyMap<string, Uint8Array | undefined>,
    slot: number,
  ): ReadonlyMap<string, Uint8Array | undefined> {
    const changed = new Set<number>()
    for (const [id, bytes] of changes) {
      const index = bucketOfRow(id)
      changed.add(index)
      if (bytes === undefined) this.#bucket(index).delete(id)
      else this.#bucket(index).set(id, bytes)
    }
    const rows = new Map<string, Uint8Array | undefined>()
    const before = this.#slot
    this.#slot = slot
    for (const index of slot === before ? changed : this.#buckets.keys()) {
      if (slot !== before && before !== NO_SLOT) rows.set(shardRowId(index, before), undefined)
      const shard = this.#shard(index, slot)
      if (slot !== NO_SLOT) rows.set(shardRowId(index, slot), shard)
    }
    return rows
  }

  /**
   * Returns all of this replica's shards for shard index `slot`. Also returns deletions for every other shard
   * index, in case the replica stored a different shard before it restarted.
   */
  takeAll(slot: number): ReadonlyMap<string, Uint8Array | undefined> {
    const rows = new Map<string, Uint8Array | undefined>()
    for (const index of this.#buckets.keys())
      for (let other = 0; other < this.#code.data + this.#code.parity; other++)
        rows.set(shardRowId(index, other), undefined)
    for (const [id, bytes] of this.take(new Map(), slot)) rows.set(id, bytes)
    return rows
  }

  /** Returns the rows that this replica stores of one bucket of the last checkpoint, and the whole bucket's digest. */
  stored(index: number): StagedBucket {
    const rows = this.#buckets.get(index) ?? new Map()
    const shard = rows.size === 0 ? undefined : this.#shard(index, this.#slot)
    return { digest: bucketDigest(rows), rows: new Map(shard && [[shardRowId(index, this.#slot), shard]]) }
  }

  /**
   * Reassembles the rows of one bucket (a hash partition of the checkpoint) from the peers' shards. Returns
   * undefined until enough correct shards have arrived. A corrupt shard cannot be recognised on its own, so
   * this method tries combinations of shards until the decoded rows have the digest `wanted`.
   */
  restoreBucket(
    index: number,
    wanted: Digest,
    kept: ReadonlyArray<Uint8Array>,
  ): ReadonlyMap<string, Uint8Array> | undefined {
    const shards = kept.flatMap((bytes) => shardsOf(bytes, index))
    for (const choice of choices(shards, this.needed)) {
      const rows = this.#decode(new Map(choice), index)
      if (rows !== undefined && bucketDigest(rows) === wanted) return rows
    }
    return undefined
  }

  #shard(index: number, slot: number): Uint8Array | undefined {
    const rows = this.#bucket(index)
    return rows.size === 0 ? undefined : this.#code.encode(encodeBucket(rows))[slot]
  }

  #decode(
    shards: ReadonlyMap<number, Uint8Array>,
    index: number,
  ): ReadonlyMap<string, Uint8Array> | undefined {
    return shards.size < this.needed
      ? undefined
      : unlessMalformed(() => decodeBucket(this.#code.decode(shards), index))
  }

  #bucket(index: number): Map<string, Uint8Array> {
    let bucket = this.#buckets.get(index)
    if (bucket === undefined) this.#buckets.set(index, (bucket = new Map()))
    return bucket
  }
}

type Shard = readonly [slot: number, bytes: Uint8Array]

function shardsOf(bytes: Uint8Array, index: number): ReadonlyArray<Shard> {
  try {
    // Take one shard per peer, which bounds the number of combinations.
    const [first] = decodeBucket(bytes, index)
    const slot = first && shardIndexOfRowId(first[0])
    return first === undefined || slot === undefined ? [] : [[slot, first[1]]]
  } catch (cause) {
    if (cause instanceof Malformed) return []
    throw cause
  }
}

/** Generates all combinations of `count` shards. */
function* choices(shards: ReadonlyArray<Shard>, count: number, from = 0): Generator<ReadonlyArray<Shard>> {
  if (count === 0) return yield []
  for (let i = from; i <= shards.length - count; i++)
    for (const rest of choices(shards, count - 1, i + 1)) yield [shards[i] as Shard, ...rest] // i is in bounds
}
