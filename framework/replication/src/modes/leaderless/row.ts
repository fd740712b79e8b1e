import type { ActorToExecute } from "@lockstep/actor"
import { invariant } from "@lockstep/core"
import { CrdtDocument } from "../../crdt/document.ts"
import { VersionVector, type WriterId } from "../../crdt/version.ts"
import type { BatchActorRef } from "../../replica/prepared-batch.ts"
import { canApplyDelta, deltasBetween, dotOfDelta, appendDelta, type DeltaHistory } from "./delta-history.ts"
import {
  type RowDelta,
  encodeDeltas,
  encodeRow,
  encodeVersionOnlyUpdate,
  RowUpdateKind,
  isSameVersion,
  readDeltas,
  readRow,
  decodeVersionOfUpdate,
} from "./update.ts"

/** A row of at least this size stays decoded in memory, and is journaled and sent as deltas. */
const LARGE_BYTES = 512
/**
 * Limits the memory for the recent deltas that are kept with a row: at most this factor times the size of the
 * row.
 */
const HISTORY_FACTOR = 4
/**
 * Sets how often the CRDT counters in a row are pruned: about once every (row size /
 * `PRUNING_UNIT_BYTES`) writes. Larger rows are pruned less often, because a pruning that is
 * concurrent with another write forces replicas to exchange the whole row instead of a delta.
 */
const PRUNING_UNIT_BYTES = 256

interface Content {
  /** The millisecond part of the actor's hybrid logical clock. `count` is the logical part. */
  readonly ms: number
  readonly count: number
  readonly document: CrdtDocument
}

/** The change that one batch made to a row. */
interface RowChangeFromBatch {
  readonly writer: WriterId
  readonly wallMs: number
  /**
   * The sequence number up to which this writer's earlier changes can be pruned. All replicas that own the
   * actor have those changes, and no write concurrent with them can still arrive.
   */
  readonly stable: number
  readonly operations: Uint8Array
}

export type ActorRow = readonly [id: string, row: Row]

/** One immutable version of an actor's state. Encoded and decoded only on demand. */
export class Row {
  /** The row of an actor that has never been written. */
  // in compiled code, `Row` is not bound yet
  static readonly NONE: Row = new this(encodeDeltas(new VersionVector(), []))

  /**
   * The row in encoded form. For a newly changed row, this initially encodes only the version vector. The
   * full row is encoded when it is first needed.
   */
  #update: Uint8Array
  #version: VersionVector | undefined
  #content: Content | undefined
  #history: DeltaHistory | undefined
  /**
   * Size of the row, in bytes, when it was last encoded. The changes applied after that encoding are counted
   * in `#addedBytes`.
   */
  #encodedBytes: number
  #addedBytes = 0

  constructor(encoded: Uint8Array) {
    this.#update = encoded
    this.#encodedBytes = encoded.length
  }

  /** The row's version vector. Callers must not mutate it. */
  get version(): VersionVector {
    return (this.#version ??= decodeVersionOfUpdate(this.#update))
  }

  /** The row's version vector without its data, encoded as an update message for other replicas. */
  get head(): Uint8Array {
    return encodeVersionOnlyUpdate(this.#update)
  }

  /** The full encoded row, which any replica can merge regardless of its own version. */
  get bytes(): Uint8Array {
    if (this.#update[0] !== RowUpdateKind.Row && this !== Row.NONE) this.#encode()
    return this.#update
  }

  /** An estimate of `bytes.length`. */
  get size(): number {
    return this.#encodedBytes + this.#addedBytes
  }

  get isLarge(): boolean {
    return this.size >= LARGE_BYTES
  }

  /** The actor's state as an encoded CRDT document, or undefined if the actor has never been written. */
  get document(): Uint8Array | undefined {
    return this === Row.NONE ? undefined : readRow(this.bytes).document
  }

  /** The actor's decoded state. Callers must not modify it. */
  get state(): CrdtDocument {
    return this.#decoded.document
  }

  hasVersionOf(update: Uint8Array): boolean {
    return isSameVersion(this.#update, update)
  }

  /**
   * Returns a snapshot of the actor on which a batch can be executed. The snapshot has its own copy of the
   * CRDT document, so the execution cannot modify this row.
   */
  forExecution(name: BatchActorRef): ActorToExecute {
    return new ActorSnapshot(name, this, this.#decoded.document.copy())
  }

  /**
   * Applies a batch's change and returns the resulting new row. The timestamp of the new row is later than
   * that of every write in this row, even if the wall clock is behind.
   */
  withChange({ writer, wallMs, stable, operations }: RowChangeFromBatch): Row {
    const [time, after] = [this.#decoded, this.version]
    invariant(
      stable <= after.last(writer),
      "an actor's stored state must already include every write that is about to be pruned",
    )
    const [ms, count] = wallMs > time.ms ? [wallMs, 0] : [time.ms, time.count + 1]
    const prunes = stable > 0 && this.#isPruningDue(writer, stable)
    return this.#applied({ after, writer, ms, count, stable: prunes ? stable : 0, operations })
  }

  /**
   * Returns the update for a replica at version `theirs`: the missing deltas if the history has them,
   * otherwise the full row.
   */
  updateSince(theirs: VersionVector): Uint8Array {
    const deltas = this.isLarge ? deltasBetween(this.#history, { ours: this.version, theirs }) : undefined
    return deltas === undefined ? this.bytes : encodeDeltas(this.version, deltas)
  }

  /**
   * Returns the row that results from merging `update` into this row. Returns this same row if the update
   * contains nothing new. Returns undefined if the update builds on earlier changes that this row does not
   * have. Throws Malformed if the update cannot be decoded.
   */
  joined(update: Uint8Array): Row | undefined {
    if (this.hasVersionOf(update)) return this
    const theirs = decodeVersionOfUpdate(update)
    if (this.version.covers(theirs)) return this
    if (update[0] === RowUpdateKind.Row) {
      const other = new Row(Buffer.from(update))
      other.#version = theirs
      const row = theirs.covers(this.version) ? other : this.#merged(other)
      if (row.isLarge) row.#history = this.#history
      return row
    }
    if (update[0] !== RowUpdateKind.Deltas) return undefined
    const row = readDeltas(update).reduce<Row>(
      (at, delta) =>
        !at.version.has(dotOfDelta(delta)) && canApplyDelta(delta, at.version) ? at.#applied(delta) : at,
      this,
    )
    return row.version.covers(theirs) ? row : undefined
  }

  #isPruningDue(writer: WriterId, stable: number): boolean {
    if (this.version.last(writer) % 2 ** Math.floor(Math.log2(this.size / PRUNING_UNIT_BYTES)) !== 0)
      return false
    const { document } = this.#decoded
    const pruned = document.copy()
    pruneCounters(pruned, writer, stable)
    return pruned.fields !== document.fields
  }

  #applied(delta: RowDelta): Row {
    const { after, writer, ms, count, stable, operations } = delta
    const [dot, version, document] = [dotOfDelta(delta), this.version.copy(), this.#decoded.document.copy()]
    document.apply(operations, { dot, stamp: { ms, count, writer }, after })
    if (stable > 0) pruneCounters(document, writer, stable)
    version.advance(dot)
    const row = this.#successor(version, document, delta)
    row.#encodedBytes = this.#encodedBytes
    row.#addedBytes = this.#addedBytes + operations.length
    // Re-encoding corrects the size estimate. Its cost is proportional to the operations applied since the
    // last encoding.
    // An emptied row becomes small, and so drops its history.
    if (!this.isLarge || row.#addedBytes > row.#encodedBytes || document.isEmpty) row.#encode()
    if (row.isLarge) row.#history = appendDelta(this.#history, delta, HISTORY_FACTOR * row.size)
    return row
  }

  #merged(other: Row): Row {
    const [version, document] = [this.version.copy(), this.#decoded.document.copy()]
    document.merge(other.#decoded.document, this.version, other.version)
    version.merge(other.version)
    const row = this.#successor(version, document, other.#decoded)
    row.#encode()
    return row
  }

  #successor(version: VersionVector, document: CrdtDocument, time: Pick<Content, "ms" | "count">): Row {
    const own = this.#decoded
    const { ms, count } = (own.ms - time.ms || own.count - time.count) > 0 ? own : time
    const row = new Row(encodeDeltas(version, []))
    row.#version = version
    row.#content = { ms, count, document }
    return row
  }

  get #decoded(): Content {
    if (this === Row.NONE) return { ms: 0, count: 0, document: CrdtDocument.empty() }
    if (this.#content !== undefined) return this.#content
    const { ms, count, document } = readRow(this.#update)
    return (this.#content = { ms, count, document: CrdtDocument.decode(document) })
  }

  #encode(): void {
    const { ms, count, document } = this.#decoded
    this.#update = encodeRow(this.version, { ms, count, document: document.encode() })
    this.#encodedBytes = this.#update.length
    this.#addedBytes = 0
  }
}

/**
 * Merges one writer's counter increments up to sequence number `stable` into a single increment per counter.
 * Field assignments are not pruned and keep their timestamps, because a concurrent write that was never
 * acknowledged can still arrive at any time.
 */
function pruneCounters(document: CrdtDocument, writer: WriterId, stable: number): void {
  document.pruneCounters({ has: (part) => part.writer === writer && part.seq <= stable })
}

class ActorSnapshot implements ActorToExecute {
  readonly type: string
  readonly key: string
  readonly id: string
  readonly decoded: CrdtDocument
  readonly #row: Row

  constructor({ type, key, id }: BatchActorRef, row: Row, decoded: CrdtDocument) {
    this.type = type
    this.key = key
    this.id = id
    this.decoded = decoded
    this.#row = row
  }

  get row(): Uint8Array | undefined {
    return this.#row.document
  }
}
