import { ByteReader, ByteWriter, Malformed } from "@lockstep/core"
import { Document } from "../merging/document.ts"
import { Kind } from "../merging/kind.ts"
import type { Seen } from "../merging/parts.ts"
import { Places } from "../merging/places.ts"
import { readWriter, VersionVector, type Writer } from "../merging/version.ts"

// What is kept of an actor, and what travels. Each form begins with a version vector of this actor alone: replicas hold different actors, so they have no
// common one. Rows of one version are the same bytes.

/** Nothing follows: it says what its sender has. */
const VERSION = 0
/** Then the latest time in it, and the document. */
const ROW = 1
/** Then what one coordinator did to the row of this version. */
const DELTA = 2

export type Update = readonly [id: string, bytes: Uint8Array]

/** What a batch did to an actor. */
export interface Delta {
  readonly writer: Writer
  readonly wallMs: number
  /** Up to here, all owners have what this writer did to the actor, and nothing concurrent to it will come. */
  readonly stable: number
  readonly operations: Uint8Array
}

interface Row {
  readonly version: VersionVector
  /** A hybrid logical clock of the actor's own. */
  readonly ms: number
  readonly count: number
  readonly document: Document
}

/** Of an actor that nobody has written. */
export const NO_ROW: Uint8Array = Uint8Array.of(VERSION, 1, 0)

/** The row that a delta makes of the one that its commands saw. It is later than all that they saw, whatever the clock says. */
export function applied(before: Uint8Array, { writer, wallMs, stable, operations }: Delta): Uint8Array {
  const { version, document, ...time } = readRow(before)
  const dot = { writer, seq: version.last(writer) + 1 }
  const { ms, count } = wallMs > time.ms ? { ms: wallMs, count: 0 } : { ms: time.ms, count: time.count + 1 }
  document.apply(operations, { dot, stamp: { ms, count, writer }, after: version })
  if (stable > 0) sumUp(document.fields, { has: (part) => part.writer === writer && part.seq <= stable })
  version.advance(dot)
  return writeRow({ version, ms, count, document })
}

/** The row with the update in it: the very same where that is no news; undefined where it needs something that the row lacks. Throws {@link Malformed}. */
export function joined(row: Uint8Array, update: Uint8Array): Uint8Array | undefined {
  if (update[0] === DELTA) return isSameVersion(row, update) ? applied(row, readDelta(update)) : undefined
  if (isSameVersion(row, update)) return row
  const [ours, theirs] = [versionOf(row), versionOf(update)]
  if (ours.covers(theirs)) return row
  if (update[0] !== ROW) return undefined
  if (theirs.covers(ours)) return Buffer.from(update)
  const [a, b] = [readRow(row), readRow(update)]
  a.document.merge(b.document, ours, theirs)
  ours.merge(theirs)
  const { ms, count } = (a.ms - b.ms || a.count - b.count) > 0 ? a : b
  return writeRow({ version: ours, ms, count, document: a.document })
}

export function isSameVersion(a: Uint8Array, b: Uint8Array): boolean {
  for (let at = behindVersion(a).position - 1; at > 0; at--) if (a[at] !== b[at]) return false
  return true
}

export function versionOf(update: Uint8Array): VersionVector {
  const reader = new ByteReader(update, 1)
  reader.varint()
  return VersionVector.decode(reader)
}

/** What commands run on. */
export function documentOf(row: Uint8Array): Uint8Array | undefined {
  if (row === NO_ROW) return undefined
  const reader = behindVersion(row)
  reader.varint()
  reader.varint()
  return reader.raw(reader.remaining)
}

/** Says that its sender has this row. */
export function encodeVersion(row: Uint8Array): Uint8Array {
  return begin(VERSION, row).take()
}

export function encodeDelta(before: Uint8Array, { writer, wallMs, stable, operations }: Delta): Uint8Array {
  begin(DELTA, before).string(writer)
  scratch.varint(wallMs)
  scratch.varint(stable)
  scratch.raw(operations)
  return scratch.take()
}

function readDelta(update: Uint8Array): Delta {
  const reader = behindVersion(update)
  const [writer, wallMs, stable] = [readWriter(reader), reader.varint(), reader.varint()]
  return { writer, wallMs, stable, operations: reader.raw(reader.remaining) }
}

/** Throws {@link Malformed}. */
export function readRow(row: Uint8Array): Row {
  if (row === NO_ROW) return { version: new VersionVector(), ms: 0, count: 0, document: Document.empty() }
  if (row[0] !== ROW) throw new Malformed("not a row")
  const reader = behindVersion(row)
  const [ms, count] = [reader.varint(), reader.varint()]
  return { version: versionOf(row), ms, count, document: Document.decode(reader.raw(reader.remaining)) }
}

function writeRow({ version, ms, count, document }: Row): Uint8Array {
  vector.reset()
  version.encode(vector)
  scratch.reset()
  scratch.byte(ROW)
  scratch.slice(vector.since(0))
  scratch.varint(ms)
  scratch.varint(count)
  scratch.raw(document.encode())
  return scratch.take()
}

/** Only counters are folded: an assignment keeps its time, because a write that was never acknowledged may turn up beside it any day. */
function sumUp(places: Places, stable: Seen): void {
  for (const [, place] of places.entries())
    if (place instanceof Places) sumUp(place, stable)
    else if (place.kind === Kind.Counter) place.fold(stable)
}

function begin(form: number, row: Uint8Array): ByteWriter {
  scratch.reset()
  scratch.byte(form)
  scratch.raw(row.subarray(1, behindVersion(row).position))
  return scratch
}

function behindVersion(update: Uint8Array): ByteReader {
  const reader = new ByteReader(update, 1)
  reader.skip(reader.varint())
  return reader
}

const scratch = new ByteWriter(4096)
const vector = new ByteWriter(256)
