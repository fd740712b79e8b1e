import { deflateRawSync, inflateRawSync } from "node:zlib"
import {
  ByteReader,
  ByteWriter,
  NESTING_DEPTH_MAX,
  decodeFrom,
  encodeInto,
  Malformed,
  LEGACY_FORM,
  unlessMalformed,
  type ValueForm,
  ValueTag,
} from "@lockstep/core"
import { isNodeKind, NodeKind } from "./node-kind.ts"
import { nodeKindOf, type NodeName, nodeName } from "./map-node.ts"

/**
 * The net change that one replicated write, which may contain several commands, makes to one node of a CRDT
 * document.
 */
export interface NodeChange {
  /**
   * If true, applying this change first removes the node's values that were visible to the commands that made
   * the change. Concurrently written values remain.
   */
  readonly clears: boolean
  /** The value written to a leaf node. See `DottedValue.value`. */
  readonly value?: bigint | string | undefined
  /** Changes to the children of a map node. */
  readonly inner?: NodeChanges | undefined
}

/** Changes by node name, with at most one per name. */
type NodeChanges = Iterable<readonly [NodeName, NodeChange]>

// The first byte of an encoded change holds the node kind and two flags.
const KIND_MASK = 0b0111
const CLEARS_BIT = 0b1000
const WRITES_BIT = 0b1_0000

/** Encodes the changes to one actor. The encoding is canonical: equal changes give equal bytes. */
export function encodeChanges(changes: NodeChanges): Buffer {
  scratch.reset()
  writeChanges(scratch, changes)
  return scratch.length < DEFLATE_BYTES_MIN ? scratch.take() : deflated(scratch.view())
}

/**
 * Encoded changes of at least this many bytes are compressed. Compression pays off because changes are
 * repetitive, are mostly sent between sites, and are held in memory buffers.
 */
const DEFLATE_BYTES_MIN = 1024
/**
 * Maximum size of encoded changes after decompression. No replica can send changes this large, so a larger
 * result indicates invalid input.
 */
const INFLATED_BYTES_MAX = 256 * 1024 * 1024

/**
 * Compresses encoded changes with deflate and prefixes a zero byte to mark them as compressed. The marker is
 * unambiguous: uncompressed changes start with the number of changes, which is never zero.
 */
function deflated(bytes: Uint8Array): Buffer {
  return Buffer.concat([Buffer.of(0), deflateRawSync(bytes, { level: 1 })])
}

function inflated(bytes: Uint8Array): Buffer {
  try {
    return inflateRawSync(bytes.subarray(1), { maxOutputLength: INFLATED_BYTES_MAX })
  } catch (cause) {
    throw new Malformed("CRDT changes cannot be decompressed", { cause })
  }
}

const scratch = new ByteWriter(1024)

function writeChanges(writer: ByteWriter, changes: NodeChanges): void {
  const sorted: Array<readonly [NodeName, NodeChange]> = []
  for (const entry of changes) sorted.push(entry) // faster than spreading a Map
  if (sorted.length > 1) sorted.sort(([a], [b]) => (a < b ? -1 : 1))
  writer.varint(sorted.length)
  for (const [name, change] of sorted) {
    const kind = nodeKindOf(name)
    const writes = change.value !== undefined || change.inner !== undefined
    writer.byte(kind | (change.clears ? CLEARS_BIT : 0) | (writes ? WRITES_BIT : 0))
    writer.ascii(name.slice(1))
    if (change.inner !== undefined) writeChanges(writer, change.inner)
    else if (change.value !== undefined) writeLeafValue(writer, kind, change.value)
  }
}

/** Decodes the output of {@link encodeChanges}. Throws {@link Malformed}. */
export function decodeChanges(bytes: Uint8Array, form?: ValueForm): NodeChanges {
  const plain = bytes[0] === 0 ? inflated(bytes) : bytes
  const reader = new ByteReader(plain)
  if (plain.length <= SHARED_TEXT_BYTES_MAX) reader.enableStringSlicing()
  const changes = readChanges(reader, 0, form)
  reader.end()
  return changes
}

/** Whether Lockstep 0.2.0 can decode these changes. */
export function areLegacyChanges(bytes: Uint8Array): boolean {
  const mayHaveNewTag =
    bytes[0] === 0 || bytes.some((byte) => byte >= ValueTag.Ordered && byte <= ValueTag.Value)
  return !mayHaveNewTag || unlessMalformed(() => decodeChanges(bytes, LEGACY_FORM)) !== undefined
}

/**
 * Largest encoded input, in bytes, for which the decoder may return strings that are slices of the input. A
 * slice keeps the whole input in memory, which is wasteful for larger inputs.
 */
const SHARED_TEXT_BYTES_MAX = 256

function readChanges(
  reader: ByteReader,
  depth: number,
  form?: ValueForm,
): ReadonlyArray<readonly [NodeName, NodeChange]> {
  if (depth > NESTING_DEPTH_MAX) throw new Malformed("CRDT maps are nested too deeply")
  const changes: Array<readonly [NodeName, NodeChange]> = []
  let before = ""
  for (let count = reader.count(); count > 0; count--) {
    const head = reader.byte()
    const name = readName(reader, head & KIND_MASK, form)
    const [clears, writes] = [(head & CLEARS_BIT) !== 0, (head & WRITES_BIT) !== 0]
    if (name <= before || head > (KIND_MASK | CLEARS_BIT | WRITES_BIT) || !(clears || writes))
      throw new Malformed(
        "invalid CRDT data: the changes in an update are out of order or have invalid flags",
      )
    before = name
    if (!writes) changes.push([name, { clears }])
    else if (nodeKindOf(name) === NodeKind.Map) {
      const inner = readChanges(reader, depth + 1, form)
      if (inner.length === 0) throw new Malformed("invalid CRDT data: an update to a map contains no changes")
      changes.push([name, { clears, inner }])
    } else changes.push([name, { clears, value: readLeafValue(reader, nodeKindOf(name), form) }])
  }
  return changes
}

function readName(reader: ByteReader, kind: number, form?: ValueForm): NodeName {
  if (!isNodeKind(kind)) throw new Malformed(`unknown CRDT node kind ${kind}`)
  return nodeName(kind, readCanonical(reader, form))
}

export function writeLeafValue(writer: ByteWriter, kind: NodeKind, value: bigint | string): void {
  if (typeof value === "bigint") encodeInto(writer, value)
  else if (kind !== NodeKind.Flag) writer.ascii(value)
}

export function readLeafValue(reader: ByteReader, kind: NodeKind, form?: ValueForm): bigint | string {
  if (kind === NodeKind.Flag) return ""
  if (kind !== NodeKind.Counter) return readCanonical(reader, form)
  const value = decodeFrom(reader)
  if (typeof value !== "bigint") throw new Malformed("a counter increment is not an integer")
  return value
}

/** Validates the next canonical value and returns its bytes as a Latin-1 string. */
function readCanonical(reader: ByteReader, form?: ValueForm): string {
  const start = reader.position
  decodeFrom(reader, form)
  return reader.latin1Since(start)
}
