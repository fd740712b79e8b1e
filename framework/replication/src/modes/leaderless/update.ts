import { ByteReader, ByteWriter } from "@lockstep/core"
import { VersionVector } from "../../crdt/version.ts"
import { copiedBytes, list, struct, type ValueOf, varint, versionVector, writerId } from "../../wire/codec.ts"

// An update is the stored or transmitted form of one actor: a form byte, a version vector and a body. Each
// actor has its own vector, because replicas hold different actors. Rows with the same version have the same
// bytes.

export const UpdateForm = {
  /** A version with no body, from a sender that reads only format 1. */
  Version: 0,
  /** A full row: the actor's clock and its document. */
  Row: 1,
  /** A format 1 delta against this version. Never applied: the receiver requests the full row instead. */
  OldDelta: 2,
  /**
   * The deltas that lead to this version, or none if the sender only announces its version. A format 1
   * replica reads this form as `Version`, and so requests the full row.
   */
  Deltas: 3,
} as const

export type RowUpdate = readonly [id: string, bytes: Uint8Array]

const delta = struct({
  /** The version that the commands ran on. */
  after: versionVector,
  writer: writerId,
  /** The actor's hybrid logical clock. */
  ms: varint,
  count: varint,
  /** The writer's increments up to this sequence number are compacted into one. 0 means no compaction. */
  stable: varint,
  /** The encoded CRDT changes. Copied when read, because deltas outlive their messages. */
  operations: copiedBytes,
})
const deltas = list(delta)

/** One batch's change to an actor, with its causal context and timestamp. */
export type RowDelta = ValueOf<typeof delta>

/** The body of a full row: the actor's hybrid logical clock and its encoded document. */
export interface RowBody {
  readonly ms: number
  readonly count: number
  readonly document: Uint8Array
}

export function encodeRow(version: VersionVector, { ms, count, document }: RowBody): Uint8Array {
  begin(UpdateForm.Row, version)
  scratch.varint(ms)
  scratch.varint(count)
  scratch.raw(document)
  return scratch.take()
}

export function encodeDeltas(version: VersionVector, all: ReadonlyArray<RowDelta>): Uint8Array {
  begin(UpdateForm.Deltas, version)
  deltas.write(scratch, all)
  return scratch.take()
}

/** Returns an update with the same version and no deltas. */
export function encodeVersion(update: Uint8Array): Uint8Array {
  scratch.reset()
  scratch.byte(UpdateForm.Deltas)
  scratch.raw(update.subarray(1, bodyOf(update).position))
  deltas.write(scratch, [])
  return scratch.take()
}

/** Decodes an update's version vector. Throws Malformed, like every function that reads an update. */
export function updateVersionOf(update: Uint8Array): VersionVector {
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
