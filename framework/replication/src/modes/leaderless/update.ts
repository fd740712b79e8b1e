import { ByteReader, ByteWriter } from "@lockstep/core"
import { readWriter, VersionVector, type Writer } from "../../crdt/version.ts"
import { bytes, type Codec, list, struct, text, type ValueOf, whole } from "../../wire/codec.ts"

// An update is what is stored or sent of one actor: a byte for its form, a version vector, and a body. The
// vector is the actor's own, because replicas hold different actors. Rows of one version are the same bytes.

export const Form = {
  /** No body: the sender has this version, and reads format 1 only. */
  Version: 0,
  /** The actor's clock, and its document. */
  Row: 1,
  /** Format 1's change to the row of this version. Its sender is asked for the row instead. */
  OldDelta: 2,
  /**
   * Deltas that lead to this version; none if the sender only states its version. A replica of format 1
   * reads this form as `Version`, and so asks for the row.
   */
  Deltas: 3,
} as const

export type Update = readonly [id: string, bytes: Uint8Array]

const vector: Codec<VersionVector> = {
  write: (to, value) => value.encode(to),
  read: (from) => VersionVector.decode(from),
}

const writer: Codec<Writer> = { ...text, read: readWriter }

const delta = struct({
  /** The version that the commands ran on. */
  after: vector,
  writer,
  /** The actor's hybrid logical clock. */
  ms: whole,
  count: whole,
  /** The writer's increments up to this number are summed; 0 for none. */
  stable: whole,
  /** A copy, because deltas outlive their messages. */
  operations: { ...bytes, read: (from): Uint8Array => Buffer.from(from.bytes()) },
})
const deltas = list(delta)

/** What one batch did to an actor. */
export type Delta = ValueOf<typeof delta>

/** The body of a row. */
export interface RowBody {
  readonly ms: number
  readonly count: number
  readonly document: Uint8Array
}

export function encodeRow(version: VersionVector, { ms, count, document }: RowBody): Uint8Array {
  begin(Form.Row, version)
  scratch.varint(ms)
  scratch.varint(count)
  scratch.raw(document)
  return scratch.take()
}

export function encodeDeltas(version: VersionVector, all: ReadonlyArray<Delta>): Uint8Array {
  begin(Form.Deltas, version)
  deltas.write(scratch, all)
  return scratch.take()
}

/** States the version of an update, without its body. */
export function encodeVersion(update: Uint8Array): Uint8Array {
  scratch.reset()
  scratch.byte(Form.Deltas)
  scratch.raw(update.subarray(1, bodyOf(update).position))
  deltas.write(scratch, [])
  return scratch.take()
}

/** Throws Malformed, like all that read an update. */
export function versionOf(update: Uint8Array): VersionVector {
  const reader = new ByteReader(update, 1)
  reader.varint()
  return VersionVector.decode(reader)
}

export function isSameVersion(a: Uint8Array, b: Uint8Array): boolean {
  for (let at = bodyOf(a).position - 1; at > 0; at--) if (a[at] !== b[at]) return false
  return true
}

export function readRow(row: Uint8Array): RowBody {
  const reader = bodyOf(row)
  return { ms: reader.varint(), count: reader.varint(), document: reader.raw(reader.remaining) }
}

export function readDeltas(update: Uint8Array): ReadonlyArray<Delta> {
  return deltas.read(bodyOf(update))
}

function begin(form: number, version: VersionVector): void {
  versionScratch.reset()
  version.encode(versionScratch)
  scratch.reset()
  scratch.byte(form)
  scratch.slice(versionScratch.since(0))
}

function bodyOf(update: Uint8Array): ByteReader {
  const reader = new ByteReader(update, 1)
  reader.skip(reader.varint())
  return reader
}

const scratch = new ByteWriter(4096)
const versionScratch = new ByteWriter(256)
