import { ByteReader, ByteWriter } from "@lockstep/core"
import { copiedBytes, list, struct, type CodecValue, varint } from "@lockstep/core/codec"
import { VersionVector, versionVector, writerId } from "../../crdt/version.ts"

// An update is the stored or transmitted form of one actor: a form byte, a version vector and a body. Each
// actor has its own vector, because replicas hold different actors. Rows with the same version have the same
// bytes.

/** The numbers 0 and 2 have had other meanings between peers, and must not be reused. */
export const RowUpdateKind = {
  /** A full row: the actor's clock and its document. */
  Row: 1,
  /**
   * An update that carries a version vector and the deltas that produce that version. The list of deltas is
   * empty if the sender only announces its version.
   */
  Deltas: 3,
} as const

export type RowUpdate = readonly [id: string, bytes: Uint8Array]

const delta = struct({
  /** The version vector of the row before this change, which is the state that the batch's commands read. */
  after: versionVector,
  writer: writerId,
  /** The millisecond part of this change's hybrid logical clock timestamp. `count` is the logical part. */
  ms: varint,
  count: varint,
  /**
   * Tells the receiver to merge this writer's counter increments, up to this sequence number, into a single
   * increment per counter. 0 means no such pruning.
   */
  stable: varint,
  /**
   * The encoded CRDT changes. The decoder copies these bytes, because a delta stays in memory longer than the
   * network message that carried it.
   */
  operations: copiedBytes,
})
const deltas = list(delta)

/** One batch's change to an actor, with its causal context and timestamp. */
export type RowDelta = CodecValue<typeof delta>

/** The body of a full row: the actor's hybrid logical clock and its encoded document. */
interface RowBody {
  readonly ms: number
  readonly count: number
  readonly document: Uint8Array
}

export function encodeRow(version: VersionVector, { ms, count, document }: RowBody): Uint8Array {
  begin(RowUpdateKind.Row, version)
  scratch.varint(ms)
  scratch.varint(count)
  scratch.raw(document)
  return scratch.take()
}

export function encodeDeltas(version: VersionVector, all: ReadonlyArray<RowDelta>): Uint8Array {
  begin(RowUpdateKind.Deltas, version)
  deltas.write(scratch, all)
  return scratch.take()
}

/**
 * Takes an encoded row update and returns a new update that carries only its version vector, without any row
 * data.
 */
export function encodeVersionOnlyUpdate(update: Uint8Array): Uint8Array {
  scratch.reset()
  scratch.byte(RowUpdateKind.Deltas)
  scratch.raw(update.subarray(1, bodyOf(update).position))
  deltas.write(scratch, [])
  return scratch.take()
}

/** Decodes the version vector of an encoded row update. Throws Malformed if the bytes are invalid. */
export function decodeVersionOfUpdate(update: Uint8Array): VersionVector {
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

export function readDeltas(update: Uint8Array): ReadonlyArray<RowDelta> {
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
