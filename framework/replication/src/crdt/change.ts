import { deflateRawSync, inflateRawSync } from "node:zlib"
import { ByteReader, ByteWriter, DEPTH_MAX, decodeFrom, encodeInto, Malformed } from "@lockstep/core"
import { isKind, Kind } from "./kind.ts"
import { kindOf, type PlaceName, placeName } from "./places.ts"

/** What the commands of one record did to one place, taken together. */
export interface Change {
  /** Removes what the commands saw there: it comes first. */
  readonly clears: boolean
  /** What they left there: see `Part.value`. */
  readonly value?: bigint | string | undefined
  /** What they did inside of it. */
  readonly inner?: Changes | undefined
}

/** By the names of the places, each once. */
export type Changes = Iterable<readonly [PlaceName, Change]>

// The first byte of a change has its kind, and these.
const KIND = 0b0111
const CLEARS = 0b1000
const LEAVES = 0b1_0000

/** The operations on one actor. Equal changes are equal bytes. */
export function encodeChanges(changes: Changes): Buffer {
  scratch.reset()
  writeChanges(scratch, changes)
  return scratch.length < DEFLATED ? scratch.take() : deflated(scratch.view())
}

/** Many changes resemble each other: from so many bytes on, it pays to say so. They travel, mostly between sites, and stay in buffers. */
const DEFLATED = 1024
/** Of deflated changes. A record with more would not have been sent. */
const INFLATED_MAX = 256 * 1024 * 1024

/** Changes begin with their number, which is not zero. */
function deflated(bytes: Uint8Array): Buffer {
  return Buffer.concat([Buffer.of(0), deflateRawSync(bytes, { level: 1 })])
}

function inflated(bytes: Uint8Array): Buffer {
  try {
    return inflateRawSync(bytes.subarray(1), { maxOutputLength: INFLATED_MAX })
  } catch (cause) {
    throw new Malformed("changes cannot be inflated", { cause })
  }
}

const scratch = new ByteWriter(1024)

function writeChanges(writer: ByteWriter, changes: Changes): void {
  const sorted: Array<readonly [PlaceName, Change]> = []
  for (const entry of changes) sorted.push(entry) // a spread of a Map is slower
  if (sorted.length > 1) sorted.sort(([a], [b]) => (a < b ? -1 : 1))
  writer.varint(sorted.length)
  for (const [name, change] of sorted) {
    const kind = kindOf(name)
    const leaves = change.value !== undefined || change.inner !== undefined
    writer.byte(kind | (change.clears ? CLEARS : 0) | (leaves ? LEAVES : 0))
    writer.ascii(name.slice(1))
    if (change.inner !== undefined) writeChanges(writer, change.inner)
    else if (change.value !== undefined) writeValue(writer, kind, change.value)
  }
}

/** Throws {@link Malformed}. */
export function decodeChanges(bytes: Uint8Array): Changes {
  const plain = bytes[0] === 0 ? inflated(bytes) : bytes
  const reader = new ByteReader(plain)
  if (plain.length <= SHORT) reader.cutTexts()
  const changes = readChanges(reader, 0)
  reader.end()
  return changes
}

/** Of so few bytes, any part may keep them all. */
const SHORT = 256

function readChanges(reader: ByteReader, depth: number): ReadonlyArray<readonly [PlaceName, Change]> {
  if (depth > DEPTH_MAX) throw new Malformed("maps are nested too deep")
  const changes: Array<readonly [PlaceName, Change]> = []
  let before = ""
  for (let count = reader.count(); count > 0; count--) {
    const head = reader.byte()
    const name = readName(reader, head & KIND)
    const [clears, leaves] = [(head & CLEARS) !== 0, (head & LEAVES) !== 0]
    if (name <= before || head > (KIND | CLEARS | LEAVES) || !(clears || leaves))
      throw new Malformed("changes are not in their only form")
    before = name
    if (!leaves) changes.push([name, { clears }])
    else if (kindOf(name) === Kind.Map) {
      const inner = readChanges(reader, depth + 1)
      if (inner.length === 0) throw new Malformed("a change changes nothing")
      changes.push([name, { clears, inner }])
    } else changes.push([name, { clears, value: readValue(reader, kindOf(name)) }])
  }
  return changes
}

function readName(reader: ByteReader, kind: number): PlaceName {
  if (!isKind(kind)) throw new Malformed(`there is no kind ${kind} of places`)
  return placeName(kind, readCanonical(reader))
}

export function writeValue(writer: ByteWriter, kind: Kind, value: bigint | string): void {
  if (typeof value === "bigint") encodeInto(writer, value)
  else if (kind !== Kind.Flag) writer.ascii(value)
}

export function readValue(reader: ByteReader, kind: Kind): bigint | string {
  if (kind === Kind.Flag) return ""
  if (kind !== Kind.Counter) return readCanonical(reader)
  const value = decodeFrom(reader)
  if (typeof value !== "bigint") throw new Malformed("what a counter adds is a whole number")
  return value
}

/** The bytes of the next value, which is looked at, and not kept. */
function readCanonical(reader: ByteReader): string {
  const start = reader.position
  decodeFrom(reader)
  return reader.latin1Since(start)
}
