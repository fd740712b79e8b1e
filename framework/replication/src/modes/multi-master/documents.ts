import type { ExecutedActor } from "@lockstep/actor"
import { RecentMap } from "@lockstep/core"
import { Document } from "../../crdt/document.ts"
import type { ActorName } from "../../replica/work.ts"

/** What an actor takes in memory beside its row, about. */
const OVERHEAD_BYTES = 512
/** Bytes of documents that are ahead of their rows, at most, about: they are encoded in one go. */
const DIRTY_BYTES_MAX = 4 * 1024 * 1024
/** A document counts towards that with no more than this, or large ones would be encoded for each change. */
const COUNTED_BYTES_MAX = 4096
/** Bytes of large documents that a routine checkpoint may write for each change since the last one. */
const CHECKPOINT_BYTES_PER_CHANGE = 256
const LARGE_BYTES = 64 * 1024

/** Where documents are as bytes. */
export interface RowStore {
  read(id: string): Uint8Array | undefined
  write(id: string, row: Uint8Array): void
}

interface Cached {
  readonly document: Document
  /** What it took in memory when it was encoded last, about. */
  bytes: number
  /** It is ahead of its row. */
  isDirty: boolean
}

/** A write-back cache of the actors that were used lately: one that changes often is neither decoded nor encoded for each record. */
export class Documents {
  readonly #rows: RowStore
  readonly #recent: RecentMap<string, Cached>
  readonly #dirty = new Map<string, Cached>()
  readonly #dirtyBytesMax: number
  readonly #heldBytesMax: number
  #dirtyBytes = 0
  /** The full size of the dirty documents, which cannot be evicted. */
  #heldBytes = 0
  /** Bytes of large dirty documents that changes have not paid for yet. */
  #unpaidBytes = 0

  constructor(rows: RowStore, bytesMax: number) {
    this.#rows = rows
    this.#recent = new RecentMap(bytesMax, ({ bytes }) => bytes)
    this.#dirtyBytesMax = Math.min(DIRTY_BYTES_MAX, bytesMax / 2)
    this.#heldBytesMax = bytesMax / 2
  }

  /** A checkpoint writes documents whole, so large ones stay in the journal for proportionally more changes. */
  get isWorthCheckpoint(): boolean {
    return this.#unpaidBytes <= 0
  }

  /** The actor as it is now, for an execution: what that does to it changes nothing here. */
  lend(name: ActorName): ExecutedActor {
    return new DecodedActor(name, this.read(name.id).copy())
  }

  /** The document, which is not to be changed. */
  read(id: string): Document {
    return this.#find(id)?.document ?? Document.empty()
  }

  /** Changes a document, which grows by about so many bytes at most. A new one has its row at once. */
  change(id: string, bytes: number, change: (document: Document) => void): void {
    this.#unpaidBytes -= CHECKPOINT_BYTES_PER_CHANGE
    const cached = this.#find(id)
    if (cached === undefined) {
      const document = Document.empty()
      change(document)
      return this.#write(id, { document, bytes: 0, isDirty: true })
    }
    change(cached.document)
    if (!cached.isDirty) {
      cached.isDirty = true
      this.#dirty.set(id, cached)
      this.#dirtyBytes += Math.min(cached.bytes, COUNTED_BYTES_MAX)
      this.#heldBytes += cached.bytes
      if (cached.bytes > LARGE_BYTES) this.#unpaidBytes += cached.bytes
    }
    this.#dirtyBytes += bytes
    const holdsTooMuch = this.#dirty.size > 1 && this.#heldBytes > this.#heldBytesMax
    if (holdsTooMuch || this.#dirtyBytes > this.#dirtyBytesMax) this.flush()
  }

  /** Brings all rows up to date. */
  flush(): void {
    for (const [id, cached] of this.#dirty) this.#write(id, cached)
    this.#dirty.clear()
    this.#dirtyBytes = this.#heldBytes = this.#unpaidBytes = 0
  }

  #find(id: string): Cached | undefined {
    return this.#dirty.get(id) ?? this.#recent.get(id) ?? this.#load(id)
  }

  #load(id: string): Cached | undefined {
    const row = this.#rows.read(id)
    if (row === undefined) return undefined
    const cached = { document: Document.decode(row), bytes: OVERHEAD_BYTES + row.length, isDirty: false }
    this.#recent.set(id, cached)
    return cached
  }

  #write(id: string, cached: Cached): void {
    const row = cached.document.encode()
    this.#rows.write(id, row)
    cached.bytes = OVERHEAD_BYTES + row.length
    cached.isDirty = false
    this.#recent.set(id, cached)
  }
}

/** Its row is encoded only for whoever asks, before the execution begins. */
class DecodedActor implements ExecutedActor {
  readonly type: string
  readonly key: string
  readonly id: string
  readonly decoded: Document

  constructor({ type, key, id }: ActorName, decoded: Document) {
    this.type = type
    this.key = key
    this.id = id
    this.decoded = decoded
  }

  get row(): Uint8Array {
    return this.decoded.encode()
  }
}
