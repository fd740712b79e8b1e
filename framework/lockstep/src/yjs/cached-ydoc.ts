import { digest, ApproximateLruCache, Unsupported } from "@lockstep/core"
import {
  type CallKind,
  type LeafNode,
  type NodeRef,
  toByteString,
  fromByteString,
} from "@lockstep/replication/crdt"
import { applyUpdate, Doc, encodeStateAsUpdate, mergeUpdates } from "yjs"
import { onOutOfOrderUpdate } from "./pending-updates.ts"
import { MutationDetector } from "./mutation-detector.ts"

/** Limit on the estimated memory of all idle Yjs documents in a process. */
const IDLE_BYTES_MAX = 512 * 1024 * 1024
const DOC_OVERHEAD_BYTES = 16 * 1024
const MEMORY_PER_STORED_BYTE = 16

const PRUNING_BYTES_MIN = 1024
/**
 * Controls when a document's stored Yjs updates are merged into one update. The merge happens when their
 * total size exceeds the size of the largest update times this factor.
 *
 * The factor must be above 2. If two replicas merge concurrently, the state ends up with two full copies of
 * the document, and those copies must not trigger another merge.
 */
const PRUNING_FACTOR = 4
const MERGE_BATCH_SIZE = 32

/**
 * One actor's cached Yjs documents that are not currently in use, keyed by the actor field that holds each
 * document.
 */
interface IdleDocs {
  readonly docs: Map<string, CachedYDoc>
  bytes: number
}

const IDLE_DOCS = new ApproximateLruCache<object, IdleDocs>(IDLE_BYTES_MAX, ({ bytes }) => bytes)

/**
 * A Yjs document that stays in memory between batches of commands, so that it need not be rebuilt from the
 * actor's stored updates for every batch. The document is reused only if every change in it is also in the
 * stored state. Otherwise, for example after a rollback or a refused command, the document is rebuilt.
 */
export class CachedYDoc {
  readonly doc: Doc = new Doc()
  readonly #values = new MutationDetector(this.doc, () => this.#awaitCallEnd())
  /**
   * A placeholder Yjs client id that the document uses while stored updates are loaded into it. Yjs logs a
   * warning if a document receives updates that carry its own client id.
   */
  readonly #unusedClient = this.doc.clientID
  readonly #ownObservers: number
  /**
   * The Yjs updates that were in the actor's stored state when the last batch of commands finished using this
   * document.
   */
  #stored: LeafNode | undefined
  #ref: NodeRef | undefined
  #written: Array<Uint8Array> = []
  #isLoading = false
  #isInCall = false
  /**
   * True if the in-memory Yjs document contains changes that were never stored. Such a document must not be
   * reused for a later batch.
   */
  #isTainted = false

  private constructor() {
    const { doc } = this
    doc.on("update", (update) => this.#write(update))
    onOutOfOrderUpdate(doc, (update) => this.#write(update))
    doc.on("afterTransaction", (transaction) => {
      // Stops Yjs from deleting redundant formatting, which would change only the cached copy.
      if (this.#isLoading) transaction["_needFormattingCleanup"] = false
    })
    doc.on("subdocs", ({ added }) => {
      for (const subdoc of added) {
        if (subdoc.store.clients.size > 0) this.#refuseSubdoc()
        subdoc.on("update", () => this.#refuseSubdoc())
      }
    })
    this.#ownObservers = observerCountOf(doc)
  }

  /** Returns the document stored at `ref`, for exclusive use by the current batch. */
  static borrow(ref: NodeRef): CachedYDoc {
    const { lineage, writer } = ref.draft
    const docs = lineage && IDLE_DOCS.get(lineage)?.docs
    const idle = docs?.get(ref.name)
    docs?.delete(ref.name)
    const missing = idle === undefined ? undefined : idle.#missing(ref.leaf)
    const live = idle !== undefined && missing !== undefined ? idle : new CachedYDoc()
    live.#load(missing ?? ref.leaf.all.map(({ value }) => value))
    live.#ref = ref
    if (writer !== undefined) live.doc.clientID = clientIdOf(writer)
    if (lineage !== undefined) ref.draft.afterBatch(() => live.#release(ref, lineage))
    return live
  }

  /**
   * Returns the stored updates in `parts` that the in-memory document has not applied yet. Returns undefined
   * if the document contains changes that are not stored, and so must be rebuilt.
   */
  #missing(parts: LeafNode): ReadonlyArray<unknown> | undefined {
    if (this.#isTainted || this.#stored === undefined) return undefined
    const { added, removed } = parts.tree.diff(this.#stored.tree)
    const missing = new Set(added.map(({ value }) => value))
    // The last batch's update is both removed and added, because it has since been assigned its dot.
    return removed.every(({ value }) => missing.delete(value)) ? [...missing] : undefined
  }

  #load(stored: ReadonlyArray<unknown>): void {
    this.doc.clientID = this.#unusedClient
    this.#isLoading = true
    if (stored.length > 0) applyUpdate(this.doc, mergeInRounds(stored.map(updateOf)))
    this.#isLoading = false
    this.#values.takeChanges()
  }

  #release(ref: NodeRef, lineage: object): void {
    this.#ref = undefined
    this.#stored = ref.leaf
    if (observerCountOf(this.doc) !== this.#ownObservers) return
    const idle = IDLE_DOCS.get(lineage) ?? { docs: new Map<string, CachedYDoc>(), bytes: 0 }
    idle.docs.set(ref.name, this)
    const bytes = idle.docs.size * (DOC_OVERHEAD_BYTES + MEMORY_PER_STORED_BYTE * sizesOf(ref).total)
    // Each `set` ages the cache, so only report substantial growth.
    if (bytes > 1.5 * idle.bytes) IDLE_DOCS.set(lineage, Object.assign(idle, { bytes }))
  }

  #write(update: Uint8Array): void {
    if (this.#isLoading) return
    this.#written.push(update)
    if (this.#ref?.isStandalone === true) this.#store(this.#ref)
    else this.#awaitCallEnd()
  }

  #awaitCallEnd(): void {
    if (this.#isLoading || this.#isInCall) return
    const ref = this.#ref
    if (ref === undefined) this.#isTainted = true // used after its batch ended
    else ref.draft.afterCall((kind) => this.#endCall(ref, kind))
    this.#isInCall = true
  }

  #endCall(ref: NodeRef, kind: CallKind): void {
    const changed = this.#values.takeChanges()
    if (changed.size > 0) this.#isTainted = true
    if (changed.has("read") && kind === "command")
      throw new Unsupported(
        "a plain value in a YDoc",
        "was mutated in place, which Yjs cannot track. Store the changed value with set(), or use a Y.Map instead of a plain value",
      )
    this.#store(ref)
    this.#values.takeChanges() // pruning reads every value
    this.#isInCall = false
  }

  #store(ref: NodeRef): void {
    const written = this.#written.splice(0)
    if (written.length === 0) return
    const { pendingValue } = ref
    const { total, largest } = sizesOf(ref)
    // The full state replaces the updates it contains, including pending ones. Concurrent updates are kept
    // alongside it.
    if (!this.#isTainted && total > PRUNING_BYTES_MIN && total > PRUNING_FACTOR * largest)
      ref.assign(toByteString(encodeStateAsUpdate(this.doc), "update"))
    else
      ref.put(
        toByteString(
          mergeInRounds(pendingValue === undefined ? written : [updateOf(pendingValue), ...written]),
          "update",
        ),
      )
  }

  #refuseSubdoc(): void {
    this.#isTainted = true
    this.#ref?.draft.afterCall(() => {
      throw new Unsupported(
        "a subdocument of a YDoc",
        "cannot be stored. Put the subdocument's content in a separate YDoc field of the actor",
      )
    })
  }
}

function updateOf(stored: unknown): Uint8Array {
  return fromByteString(String(stored)) as Uint8Array // stored as bytes
}

/** Merges updates in small groups, because `mergeUpdates` is quadratic in the number of updates. */
function mergeInRounds(updates: Array<Uint8Array>): Uint8Array {
  if (updates.length <= MERGE_BATCH_SIZE) return mergeUpdates(updates)
  const round: Array<Uint8Array> = []
  for (let at = 0; at < updates.length; at += MERGE_BATCH_SIZE)
    round.push(mergeUpdates(updates.slice(at, at + MERGE_BATCH_SIZE)))
  return mergeInRounds(round)
}

/**
 * Counts the observers registered on a Yjs document. The count reveals whether a command or query left an
 * observer behind, which must not fire during later calls.
 */
function observerCountOf(doc: Doc): number {
  let count = 0
  for (const observers of doc["_observers"].values()) count += observers.size
  for (const type of doc.share.values()) count += type["_eH"].l.length + type["_dEH"].l.length
  return count
}

/**
 * Derives a Yjs client id from the writer id, which identifies this replica as the author of CRDT changes.
 *
 * Yjs identifies each edit by a client id and a counter. A client that restarted from an older state would
 * reuse counter values. Writer ids prevent this, because a replica gets a new writer id whenever its disk may
 * have lost data.
 */
function clientIdOf(writer: string): number {
  return Number.parseInt(digest(writer).slice(0, 13), 16) // 52 bits
}

type Sizes = Readonly<Record<"total" | "largest", number>>

function sizesOf(ref: NodeRef): Sizes {
  return ref.leaf.tree.summarize(SIZES)
}

const SIZES = {
  of: ({ value }: { readonly value: unknown }): Sizes => ({
    total: String(value).length,
    largest: String(value).length,
  }),
  combine: (all: ReadonlyArray<Sizes>): Sizes => ({
    total: all.reduce((sum, { total }) => sum + total, 0),
    largest: all.reduce((max, { largest }) => Math.max(max, largest), 0),
  }),
}
