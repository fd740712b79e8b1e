import { ByteReader, ByteWriter, decodeFrom, NESTING_DEPTH_MAX, Malformed } from "@lockstep/core"
import { readLeafValue, writeLeafValue } from "./change.ts"
import { isNodeKind, NodeKind, type LeafKind } from "./node-kind.ts"
import { compareDots, type DottedValue, LeafNode } from "./leaf-node.ts"
import { type NodeEntry, nodeKindOf, type NodeName, MapNode } from "./map-node.ts"
import { type Dot, readWriterId, type WriterId } from "./version.ts"

/** Encodes a tree of nodes canonically: equal trees give equal bytes. */
export function encodeMapNode(places: MapNode): Buffer {
  scratch.reset()
  writeMapNode({ writer: scratch, writers: new Map(), dot: undefined, time: NO_TIME }, places)
  return scratch.take()
}

/** Throws {@link Malformed} for any bytes that {@link encodeMapNode} would not produce. */
export function decodeMapNode(bytes: Uint8Array): MapNode {
  const reader = new ByteReader(bytes)
  reader.enableStringSlicing()
  const places = readMapNode({ reader, writers: [], dot: undefined, time: NO_TIME }, 0)
  reader.end()
  return places
}

const scratch = new ByteWriter(4096)

/**
 * State that the encoder keeps to avoid repeating data. A writer id is written in full the first time, and as
 * an index afterwards. A dot (write id) or timestamp that equals the previous one is written as the marker
 * `SAME`, which is common because values from the same write are often adjacent.
 */
interface EncoderState {
  readonly writer: ByteWriter
  readonly writers: Map<WriterId, number>
  dot: Dot | undefined
  time: Time
}

type Time = Pick<DottedValue, "ms" | "count">
const NO_TIME: Time = { ms: 0, count: -1 }

// First varint of a dot or time that equals the previous one. Other values start at 1.
const SAME = 0
// Written instead of a time if the assignment is stable, so that its time is irrelevant.
const STABLE = 1

function writeMapNode(output: EncoderState, places: MapNode): void {
  const { writer } = output
  const entries = places.entries()
  writer.varint(entries.length)
  for (const [name, node] of entries) {
    writer.ascii(name)
    if (node instanceof MapNode) writeMapNode(output, node)
    else {
      writer.varint(node.all.length)
      for (const item of node.all) writeDottedValue(output, node.kind, item)
    }
  }
}

function writeDottedValue(output: EncoderState, kind: LeafKind, item: DottedValue): void {
  const { writer } = output
  writeDot(output, item)
  if (kind === NodeKind.Counter) writer.byte(item.isStable ? 1 : 0)
  if (kind === NodeKind.LastWrite) {
    if (item.isStable) writer.varint(STABLE)
    else writeTime(output, item)
  }
  writeLeafValue(writer, kind, item.value)
}

function writeDot(output: EncoderState, dot: Dot): void {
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

function writeTime(output: EncoderState, { ms, count }: Time): void {
  const { writer, time } = output
  if (ms === time.ms && count === time.count) return writer.varint(SAME)
  const since = ms - time.ms
  writer.varint(2 + (since < 0 ? -2 * since - 1 : 2 * since))
  writer.varint(count)
  output.time = { ms, count }
}

interface DecoderState {
  readonly reader: ByteReader
  readonly writers: Array<WriterId>
  dot: Dot | undefined
  time: Time
}

function readMapNode(input: DecoderState, depth: number): MapNode {
  if (depth > NESTING_DEPTH_MAX) throw new Malformed("CRDT maps are nested too deeply")
  const { reader } = input
  const entries: Array<NodeEntry> = []
  let before: NodeName = ""
  for (let count = reader.count(); count > 0; count--) {
    const name = readName(reader)
    if (name <= before) throw new Malformed("invalid CRDT data: fields or map entries are not sorted by name")
    before = name
    const kind = nodeKindOf(name)
    const node =
      kind === NodeKind.Map
        ? readMapNode(input, depth + 1)
        : new LeafNode(kind, readDottedValues(input, kind))
    if (node.isEmpty)
      throw new Malformed("invalid CRDT data: a field or map entry is stored without any content")
    entries.push([name, node])
  }
  return MapNode.of(entries)
}

/** Reads a node name, which is its encoded bytes as a Latin-1 string. */
function readName(reader: ByteReader): NodeName {
  const start = reader.position
  const kind = reader.byte()
  if (!isNodeKind(kind)) throw new Malformed(`unknown CRDT node kind ${kind}`)
  decodeFrom(reader)
  return reader.latin1Since(start)
}

function readDottedValues(input: DecoderState, kind: LeafKind): Array<DottedValue> {
  const items: Array<DottedValue> = []
  for (let count = input.reader.count(); count > 0; count--) {
    const item = readDottedValue(input, kind)
    const before = items.at(-1)
    if (before !== undefined && compareDots(before, item) >= 0)
      throw new Malformed("invalid CRDT data: values are not sorted by write id (writer and sequence number)")
    items.push(item)
  }
  return items
}

function readDottedValue(input: DecoderState, kind: LeafKind): DottedValue {
  const { reader } = input
  const { writer, seq } = readDot(input)
  const time = kind === NodeKind.LastWrite ? readTime(input) : undefined
  const isStable =
    kind === NodeKind.Counter ? reader.flag() : kind === NodeKind.LastWrite && time === undefined
  const { ms, count } = time ?? { ms: 0, count: 0 }
  return { writer, seq, value: readLeafValue(reader, kind), ms, count, isStable }
}

function readDot(input: DecoderState): Dot {
  const { reader, writers, dot: before } = input
  const head = reader.varint()
  if (head === SAME && before !== undefined) return before
  if (head === writers.length + 1) {
    const named = readWriterId(reader)
    if (writers.includes(named)) throw new Malformed("invalid CRDT data: the same writer id is defined twice")
    writers.push(named)
  }
  const writer = writers[head - 1]
  const seq = reader.varint()
  if (writer === undefined || seq === 0)
    throw new Malformed("invalid CRDT data: a value has an unknown writer or the sequence number 0")
  const dot = { writer, seq }
  if (before !== undefined && compareDots(before, dot) === 0)
    throw new Malformed(
      "invalid CRDT data: a repeated write id is encoded in full instead of as a back-reference",
    )
  return (input.dot = dot)
}

/**
 * Reads the timestamp of a last-write-wins assignment. Returns undefined if the assignment was pruned,
 * because pruning drops the timestamp.
 */
function readTime(input: DecoderState): Time | undefined {
  const { reader, time: before } = input
  const head = reader.varint()
  if (head === SAME && before !== NO_TIME) return before
  if (head === STABLE) return undefined
  const since = head % 2 === 0 ? (head - 2) / 2 : -(head - 1) / 2
  const time = { ms: before.ms + since, count: reader.varint() }
  if (head === SAME || time.ms < 0 || (since === 0 && time.count === before.count))
    throw new Malformed("invalid CRDT data: a timestamp is negative or incorrectly encoded")
  return (input.time = time)
}
