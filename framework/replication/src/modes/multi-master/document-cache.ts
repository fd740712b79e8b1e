import type { ActorToExecute } from "@lockstep/actor"
import { ApproximateLruCache } from "@lockstep/core"
import { CrdtDocument } from "../../crdt/document.ts"
import type { BatchActorRef } from "../../replica/prepared-batch.ts"

/** Estimated memory per cached actor, in addition to its encoded row. */
const OVERHEAD_BYTES = 512
/** Approximate limit on the bytes of dirty documents. A flush encodes them all at once. */
const DIRTY_BYTES_MAX = 4 * 1024 * 1024
/**
 * Cap on the number of bytes that one document's existing size counts towards the flush threshold,
 * `DIRTY_BYTES_MAX`. Without the cap, every change to a large document would trigger a flush and encode the
 * whole document.
 */
const COUNTED_BYTES_MAX = 4096
/**
 * Limits write amplification, because a checkpoint rewrites each changed document in full. Each change earns
 * a write budget of this many bytes. A routine checkpoint is deferred until the budget covers the total size
 * of the large changed documents.
 */
const CHECKPOINT_BYTES_PER_CHANGE = 256
const LARGE_BYTES = 64 * 1024

/** Storage for encoded documents, by actor id. */
export interface RowStore {
  read(id: string): Uint8Array | undefined
  write(id: string, row: Uint8Array): void
}

interface CacheEntry {
  readonly document: CrdtDocument
  /** Estimated memory use at the time the document was last encoded. */
  bytes: number
  /** Whether the document has changes that are not yet written to its row. */
  isDirty: boolean
}

/**
 * A write-back cache of recently used actor documents. Avoids decoding and encoding a busy actor for every
 * record.
 */
export class DocumentCache {
  readonly #rows: RowStore
  readonly #isHeapCrowded: (() => boolean) | undefined
  readonly #recent: ApproximateLruCache<string, CacheEntry>
  readonly #dirty = new Map<string, CacheEntry>()
  readonly #dirtyBytesMax: number
  readonly #pinnedBytesMax: number
  #dirtyBytes = 0
  /**
   * Total estimated memory use of the dirty documents. The cache cannot evict these documents until it has
   * flushed them.
   */
  #pinnedBytes = 0
  /**
   * The bytes of large documents that a checkpoint would write in excess of its write budget. A large
   * document adds its size when it becomes dirty. Each change subtracts `CHECKPOINT_BYTES_PER_CHANGE`.
   * Routine checkpoints are deferred while the value is positive.
   */
  #unamortizedBytes = 0

  constructor(rows: RowStore, bytesMax: number, isHeapCrowded?: () => boolean) {
    this.#isHeapCrowded = isHeapCrowded
    this.#rows = rows
    this.#recent = new ApproximateLruCache(bytesMax, ({ bytes }) => bytes)
    this.#dirtyBytesMax = Math.min(DIRTY_BYTES_MAX, bytesMax / 2)
    this.#pinnedBytesMax = bytesMax / 2
  }

  /**
   * Whether enough changes have accumulated to justify a checkpoint. A checkpoint writes whole documents, so
   * larger documents wait for proportionally more changes.
   */
  get isWorthCheckpoint(): boolean {
    return this.#unamortizedBytes <= 0
  }

  /**
   * Returns a copy of the actor's current state, which an execution can modify without affecting the cache.
   * Decodes nothing while the heap is crowded, because the executor then postpones most of a batch.
   */
  copyForExecution(name: BatchActorRef): ActorToExecute {
    const { type, key, id } = name
    if (this.#isHeapCrowded?.() === true && !this.#dirty.has(id) && this.#recent.get(id) === undefined)
      return { type, key, id, row: this.#rows.read(id) }
    return new DecodedActor(name, this.read(name.id).copy())
  }

  /** Returns the cached document, or an empty one. The caller must not modify it. */
  read(id: string): CrdtDocument {
    return this.#find(id)?.document ?? CrdtDocument.empty()
  }

  /** Like {@link read}, but does not add the document to the cache. For scans. */
  peek(id: string): CrdtDocument {
    const cached = this.#dirty.get(id) ?? this.#recent.get(id)
    if (cached !== undefined) return cached.document
    const row = this.#rows.read(id)
    return row === undefined ? CrdtDocument.empty() : CrdtDocument.decode(row)
  }

  /**
   * Applies `change` to a document. `bytes` is a rough upper bound on how much the document grows. A new
   * document is written to its row immediately.
   */
  change(id: string, bytes: number, change: (document: CrdtDocument) => void): void {
    this.#unamortizedBytes -= CHECKPOINT_BYTES_PER_CHANGE
    const cached = this.#find(id)
    if (cached === undefined) {
      const document = CrdtDocument.empty()
      change(document)
      return this.#write(id, { document, bytes: 0, isDirty: true })
    }
    change(cached.document)
    if (!cached.isDirty) {
      cached.isDirty = true
      this.#dirty.set(id, cached)
      this.#dirtyBytes += Math.min(cached.bytes, COUNTED_BYTES_MAX)
      this.#pinnedBytes += cached.bytes
      if (cached.bytes > LARGE_BYTES) this.#unamortizedBytes += cached.bytes
    }
    this.#dirtyBytes += bytes
    const holdsTooMuch = this.#dirty.size > 1 && this.#pinnedBytes > this.#pinnedBytesMax
    if (holdsTooMuch || this.#dirtyBytes > this.#dirtyBytesMax) this.flush()
  }

  /** Writes all dirty documents to their rows. */
  flush(): void {
    for (const [id, cached] of this.#dirty) this.#write(id, cached)
    this.#dirty.clear()
    this.#dirtyBytes = this.#pinnedBytes = this.#unamortizedBytes = 0
  }

  #find(id: string): CacheEntry | undefined {
    return this.#dirty.get(id) ?? this.#recent.get(id) ?? this.#load(id)
  }

  #load(id: string): CacheEntry | undefined {
    const row = this.#rows.read(id)
    if (row === undefined) return undefined
    const cached = { document: CrdtDocument.decode(row), bytes: OVERHEAD_BYTES + row.length, isDirty: false }
    this.#recent.set(id, cached)
    return cached
  }

  #write(id: string, cached: CacheEntry): void {
    const row = cached.document.encode()
    this.#rows.write(id, row)
    cached.bytes = OVERHEAD_BYTES + row.length
    cached.isDirty = false
    this.#recent.set(id, cached)
  }
}

/**
 * An actor's state, passed to the code that executes a batch as an already decoded document. The `row` getter
 * encodes the document on demand. Read `row` only before the execution starts, because the execution modifies
 * the document.
 */
class DecodedActor implements ActorToExecute {
  readonly type: string
  readonly key: string
  readonly id: string
  readonly decoded: CrdtDocument

  constructor({ type, key, id }: BatchActorRef, decoded: CrdtDocument) {
    this.type = type
    this.key = key
    this.id = id
    this.decoded = decoded
  }

  get row(): Uint8Array {
    return this.decoded.encode()
  }
}
