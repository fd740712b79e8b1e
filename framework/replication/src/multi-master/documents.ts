import type { ExecutedActor } from "@lockstep/actor"
import { RecentMap } from "@lockstep/core"
import { Document } from "../merging/document.ts"
import type { ActorName } from "../work.ts"

/** What an actor takes in memory beside its row, about. */
const OVERHEAD_BYTES = 512
/** Bytes of documents that are ahead of their rows, at most, about: they are encoded in one go. */
const DIRTY_BYTES_MAX = 4 * 1024 * 1024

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

/** A write-back cache of the actors that were changed lately: one that changes often is neither decoded nor encoded for each record. */
export class Documents {
  readonly #rows: RowStore
  readonly #recent: RecentMap<string, Cached>
  readonly #dirty = new Map<string, Cached>()
  readonly #dirtyBytesMax: number
  #dirtyBytes = 0

  constructor(rows: RowStore, bytesMax: number) {
    this.#rows = rows
    this.#recent = new RecentMap(bytesMax, ({ bytes }) => bytes)
    this.#dirtyBytesMax = Math.min(DIRTY_BYTES_MAX, bytesMax / 2)
  }

  /** The actor as it is now, for an execution: what that does to it changes nothing here. */
  lend(name: ActorName): ExecutedActor {
    const { type, key, id } = name
    const cached = this.#find(id)
    if (cached === undefined) return { type, key, id, row: this.#rows.read(id) }
    return new DecodedActor(name, cached.document.copy())
  }

  /** The document, which is not to be changed. */
  read(id: string): Document {
    return this.#find(id)?.document ?? this.#decode(id)
  }

  /** Changes a document, which grows by about so many bytes at most. A new one has its row at once. */
  change(id: string, bytes: number, change: (document: Document) => void): void {
    const cached = this.#find(id)
    if (cached === undefined) {
      const document = this.#decode(id)
      change(document)
      return this.#write(id, { document, bytes: 0, isDirty: true })
    }
    change(cached.document)
    if (!cached.isDirty) {
      cached.isDirty = true
      this.#dirty.set(id, cached)
      this.#dirtyBytes += cached.bytes
    }
    this.#dirtyBytes += bytes
    if (this.#dirtyBytes > this.#dirtyBytesMax) this.flush()
  }

  /** Brings all rows up to date. */
  flush(): void {
    for (const [id, cached] of this.#dirty) this.#write(id, cached)
    this.#dirty.clear()
    this.#dirtyBytes = 0
  }

  #find(id: string): Cached | undefined {
    return this.#dirty.get(id) ?? this.#recent.get(id)
  }

  #decode(id: string): Document {
    const row = this.#rows.read(id)
    return row === undefined ? Document.empty() : Document.decode(row)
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
