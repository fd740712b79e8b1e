import { ByteReader, ByteWriter, decodeFrom, DEPTH_MAX, Malformed } from "@lockstep/core"
import { readValue, writeValue } from "./change.ts"
import { isKind, Kind, type LeafKind } from "./kind.ts"
import { compareDots, type Part, Parts } from "./parts.ts"
import { type Entry, kindOf, type PlaceName, Places } from "./places.ts"
import { type Dot, readWriter, type Writer } from "./version.ts"

/** Encodes a tree of nodes canonically: equal trees give equal bytes. */
export function encodePlaces(places: Places): Buffer {
  scratch.reset()
  writePlaces({ writer: scratch, writers: new Map(), dot: undefined, time: NO_TIME }, places)
  return scratch.take()
}

/** Throws {@link Malformed} for any bytes that {@link encodeMapNode} would not produce. */
export function decodePlaces(bytes: Uint8Array): Places {
  const reader = new ByteReader(bytes)
  reader.cutTexts()
  const places = readPlaces({ reader, writers: [], dot: undefined, time: NO_TIME }, 0)
  reader.end()
  return places
}

const scratch = new ByteWriter(4096)

/**
 * Compression state of the encoder. A writer id is written in full once, and as an index after that. A dot or
 * time that equals the previous one is written as `SAME`, because values from one record are often adjacent.
 */
interface Output {
  readonly writer: ByteWriter
  readonly writers: Map<Writer, number>
  dot: Dot | undefined
  time: Time
}

type Time = Pick<Part, "ms" | "count">
const NO_TIME: Time = { ms: 0, count: -1 }

// First varint of a dot or time that equals the previous one. Other values start at 1.
const SAME = 0
// Written instead of a time if the assignment is stable, so that its time is irrelevant.
const STABLE = 1

function writePlaces(output: Output, places: Places): void {
  const { writer } = output
  const entries = places.entries()
  writer.varint(entries.length)
  for (const [name, place] of entries) {
    writer.ascii(name)
    if (place instanceof Places) writePlaces(output, place)
    else {
      writer.varint(place.all.length)
      for (const part of place.all) writePart(output, place.kind, part)
    }
  }
}

function writePart(output: Output, kind: LeafKind, part: Part): void {
  const { writer } = output
  writeDot(output, part)
  if (kind === Kind.Counter) writer.byte(part.isStable ? 1 : 0)
  if (kind === Kind.LastWrite) {
    if (part.isStable) writer.varint(STABLE)
    else writeTime(output, part)
  }
  writeValue(writer, kind, part.value)
}

function writeDot(output: Output, dot: Dot): void {
  const { writer, writers } = output
  if (output.dot !== undefined && compareDots(output.dot, dot) === 0) return writer.varint(SAME)
  output.dot = dot
  const known = writers.get(dot.writer)
  writer.varint(1 + (known ?? writers.size))
  if (known === undefined) {
    writer.string(dot.writer)
    writers.set(dot.writer, writers.size)
  }
  writer.varint(dot.seq)
}

function writeTime(output: Output, { ms, count }: Time): void {
  const { writer, time } = output
  if (ms === time.ms && count === time.count) return writer.varint(SAME)
  const since = ms - time.ms
  writer.varint(2 + (since < 0 ? -2 * since - 1 : 2 * since))
  writer.varint(count)
  output.time = { ms, count }
}

interface Input {
  readonly reader: ByteReader
  readonly writers: Array<Writer>
  dot: Dot | undefined
  time: Time
}

function readPlaces(input: Input, depth: number): Places {
  if (depth > DEPTH_MAX) throw new Malformed("CRDT maps are nested too deeply")
  const { reader } = input
  const entries: Array<Entry> = []
  let before: PlaceName = ""
  for (let count = reader.count(); count > 0; count--) {
    const name = readName(reader)
    if (name <= before) throw new Malformed("CRDT nodes are not sorted by name")
    before = name
    const kind = kindOf(name)
    const place = kind === Kind.Map ? readPlaces(input, depth + 1) : new Parts(kind, readParts(input, kind))
    if (place.isEmpty) throw new Malformed("a CRDT document contains an empty node")
    entries.push([name, place])
  }
  return Places.of(entries)
}

/** Reads a node name, which is its encoded bytes as a Latin-1 string. */
function readName(reader: ByteReader): PlaceName {
  const start = reader.position
  const kind = reader.byte()
  if (!isKind(kind)) throw new Malformed(`unknown CRDT node kind ${kind}`)
  decodeFrom(reader)
  return reader.latin1Since(start)
}

function readParts(input: Input, kind: LeafKind): Array<Part> {
  const parts: Array<Part> = []
  for (let count = input.reader.count(); count > 0; count--) {
    const part = readPart(input, kind)
    const before = parts.at(-1)
    if (before !== undefined && compareDots(before, part) >= 0)
      throw new Malformed("CRDT values are not sorted by dot")
    parts.push(part)
  }
  return parts
}

function readPart(input: Input, kind: LeafKind): Part {
  const { reader } = input
  const { writer, seq } = readDot(input)
  const time = kind === Kind.LastWrite ? readTime(input) : undefined
  const isStable = kind === Kind.Counter ? reader.flag() : kind === Kind.LastWrite && time === undefined
  const { ms, count } = time ?? { ms: 0, count: 0 }
  return { writer, seq, value: readValue(reader, kind), ms, count, isStable }
}

function readDot(input: Input): Dot {
  const { reader, writers, dot: before } = input
  const head = reader.varint()
  if (head === SAME && before !== undefined) return before
  if (head === writers.length + 1) {
    const named = readWriter(reader)
    if (writers.includes(named)) throw new Malformed("a CRDT document defines a writer id twice")
    writers.push(named)
  }
  const writer = writers[head - 1]
  const seq = reader.varint()
  if (writer === undefined || seq === 0) throw new Malformed("a CRDT value has an invalid dot")
  const dot = { writer, seq }
  if (before !== undefined && compareDots(before, dot) === 0)
    throw new Malformed("a repeated dot is not canonically encoded")
  return (input.dot = dot)
}

/** Returns undefined for a stable assignment, which has no time. */
function readTime(input: Input): Time | undefined {
  const { reader, time: before } = input
  const head = reader.varint()
  if (head === SAME && before !== NO_TIME) return before
  if (head === STABLE) return undefined
  const since = head % 2 === 0 ? (head - 2) / 2 : -(head - 1) / 2
  const time = { ms: before.ms + since, count: reader.varint() }
  if (head === SAME || time.ms < 0 || (since === 0 && time.count === before.count))
    throw new Malformed("a CRDT timestamp is not canonically encoded")
  return (input.time = time)
}
