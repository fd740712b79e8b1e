import type { ExecutedActor } from "@lockstep/actor"
import { invariant } from "@lockstep/core"
import { Document } from "../../crdt/document.ts"
import { VersionVector, type Writer } from "../../crdt/version.ts"
import type { ActorName } from "../../replica/work.ts"
import { appliesTo, deltasBetween, dotOf, extended, type History } from "./history.ts"
import {
  type Delta,
  encodeDeltas,
  encodeRow,
  encodeVersion,
  Form,
  isSameVersion,
  readDeltas,
  readRow,
  versionOf,
} from "./update.ts"

/** From this size on, a row stays decoded in memory, and is journaled and sent as deltas. */
const LARGE_BYTES = 512
/** A row's history may take this multiple of its size in memory. */
const HISTORY_FACTOR = 4
/** Counters are summed once in `size / FOLD_BYTES` writes: beside a concurrent write, that sends the row. */
const FOLD_BYTES = 256

interface Content {
  /** The actor's hybrid logical clock. */
  readonly ms: number
  readonly count: number
  readonly document: Document
}

/** What a batch did to the row that it ran on. */
export interface Change {
  readonly writer: Writer
  readonly wallMs: number
  /** All owners have the writer's changes up to this number, and nothing concurrent to them will come. */
  readonly stable: number
  readonly operations: Uint8Array
}

export type ActorRow = readonly [id: string, row: Row]

/** One version of an actor. It is immutable, and is encoded or decoded only on demand. */
export class Row {
  /** Of an actor that nobody has written. */
  static readonly NONE: Row = new this(encodeDeltas(new VersionVector(), [])) // compiled, `Row` is not bound yet

  /** The encoded row; until that is needed, only its version. */
  #update: Uint8Array
  #version: VersionVector | undefined
  #content: Content | undefined
  #history: History | undefined
  /** Its size when it was last encoded, and that of the operations since. */
  #encodedBytes: number
  #addedBytes = 0

  constructor(encoded: Uint8Array) {
    this.#update = encoded
    this.#encodedBytes = encoded.length
  }

  /** Not to be changed. */
  get version(): VersionVector {
    return (this.#version ??= versionOf(this.#update))
  }

  /** An update that only states its version. */
  get head(): Uint8Array {
    return encodeVersion(this.#update)
  }

  /** An update that any replica can join. */
  get bytes(): Uint8Array {
    if (this.#update[0] !== Form.Row && this !== Row.NONE) this.#encode()
    return this.#update
  }

  /** An estimate of `bytes.length`. */
  get size(): number {
    return this.#encodedBytes + this.#addedBytes
  }

  get isLarge(): boolean {
    return this.size >= LARGE_BYTES
  }

  /** The encoded document. */
  get document(): Uint8Array | undefined {
    return this === Row.NONE ? undefined : readRow(this.bytes).document
  }

  hasVersionOf(update: Uint8Array): boolean {
    return isSameVersion(this.#update, update)
  }

  /** The actor for an execution, which may change it. */
  lend(name: ActorName): ExecutedActor {
    return new LentActor(name, this, this.#decoded.document.copy())
  }

  /** The next version. Its time is later than all that the commands saw, whatever the wall clock says. */
  changed({ writer, wallMs, stable, operations }: Change): Row {
    const [time, after] = [this.#decoded, this.version]
    invariant(stable <= after.last(writer), "only changes that a row holds are stable")
    const [ms, count] = wallMs > time.ms ? [wallMs, 0] : [time.ms, time.count + 1]
    const folds = stable > 0 && this.#isFoldDue(writer, stable)
    return this.#applied({ after, writer, ms, count, stable: folds ? stable : 0, operations })
  }

  /** The smallest update at hand that adds this row to that version. */
  since(theirs: VersionVector): Uint8Array {
    const deltas = this.isLarge ? deltasBetween(this.#history, { ours: this.version, theirs }) : undefined
    return deltas === undefined ? this.bytes : encodeDeltas(this.version, deltas)
  }

  /** Returns this very row if the update is no news, and undefined if it needs more. Throws Malformed. */
  joined(update: Uint8Array): Row | undefined {
    if (update[0] === Form.OldDelta) return undefined
    if (this.hasVersionOf(update)) return this
    const theirs = versionOf(update)
    if (this.version.covers(theirs)) return this
    if (update[0] === Form.Row) {
      const other = new Row(Buffer.from(update))
      other.#version = theirs
      const row = theirs.covers(this.version) ? other : this.#merged(other)
      if (row.isLarge) row.#history = this.#history
      return row
    }
    if (update[0] !== Form.Deltas) return undefined
    const row = readDeltas(update).reduce<Row>(
      (at, delta) =>
        !at.version.has(dotOf(delta)) && appliesTo(delta, at.version) ? at.#applied(delta) : at,
      this,
    )
    return row.version.covers(theirs) ? row : undefined
  }

  #isFoldDue(writer: Writer, stable: number): boolean {
    if (this.version.last(writer) % 2 ** Math.floor(Math.log2(this.size / FOLD_BYTES)) !== 0) return false
    const { document } = this.#decoded
    const folded = document.copy()
    fold(folded, writer, stable)
    return folded.fields !== document.fields
  }

  #applied(delta: Delta): Row {
    const { after, writer, ms, count, stable, operations } = delta
    const [dot, version, document] = [dotOf(delta), this.version.copy(), this.#decoded.document.copy()]
    document.apply(operations, { dot, stamp: { ms, count, writer }, after })
    if (stable > 0) fold(document, writer, stable)
    version.advance(dot)
    const row = this.#successor(version, document, delta)
    row.#encodedBytes = this.#encodedBytes
    row.#addedBytes = this.#addedBytes + operations.length
    // encoding corrects the estimated size, at a cost proportional to the operations since the last time
    if (!this.isLarge || row.#addedBytes > row.#encodedBytes) row.#encode()
    if (row.isLarge) row.#history = extended(this.#history, delta, HISTORY_FACTOR * row.size)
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

  #successor(version: VersionVector, document: Document, time: Pick<Content, "ms" | "count">): Row {
    const own = this.#decoded
    const { ms, count } = (own.ms - time.ms || own.count - time.count) > 0 ? own : time
    const row = new Row(encodeDeltas(version, []))
    row.#version = version
    row.#content = { ms, count, document }
    return row
  }

  get #decoded(): Content {
    if (this === Row.NONE) return { ms: 0, count: 0, document: Document.empty() }
    if (this.#content !== undefined) return this.#content
    const { ms, count, document } = readRow(this.#update)
    return (this.#content = { ms, count, document: Document.decode(document) })
  }

  #encode(): void {
    const { ms, count, document } = this.#decoded
    this.#update = encodeRow(this.version, { ms, count, document: document.encode() })
    this.#encodedBytes = this.#update.length
    this.#addedBytes = 0
  }
}

/** Only counters: an assignment keeps its time, because an unacknowledged write may turn up beside it any day. */
function fold(document: Document, writer: Writer, stable: number): void {
  document.foldCounters({ has: (part) => part.writer === writer && part.seq <= stable })
}

class LentActor implements ExecutedActor {
  readonly type: string
  readonly key: string
  readonly id: string
  readonly decoded: Document
  readonly #row: Row

  constructor({ type, key, id }: ActorName, row: Row, decoded: Document) {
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
