import { ByteReader, ByteWriter, type ByteSlice, TooLong } from "./bytes.ts"
import { readFields, readValue } from "./canonical/decoder.ts"
import { Unsupported, writeArray, writeFields, writeValue, type EncoderState } from "./canonical/encoder.ts"
import type { CanonicalValue } from "./canonical/format.ts"

// Replicas vote on the `Unsupported` messages in this file. Change these texts only with `SEMANTICS_VERSION`.

export { Unsupported } from "./canonical/encoder.ts"
export { type CanonicalValue, NESTING_DEPTH_MAX } from "./canonical/format.ts"

// The canonical encoding maps values to bytes one-to-one. Votes compare digests of these bytes, so replicas
// must write the same bytes exactly when they computed the same value. −0, NaN, bigint, undefined and
// ill-formed strings all stay distinct.

/**
 * Returns the canonical encoding of an argument or a result. Object keys are sorted, a Buffer becomes a
 * Uint8Array, an object without a prototype becomes a plain object, and an array loses any non-index
 * properties. Throws only {@link Unsupported}, for any input.
 */
export function encode(value: unknown, name = "value"): Buffer {
  scratch.reset()
  encodeInto(scratch, value, name)
  return scratch.take()
}

/**
 * Like {@link encode}, for an array, but appends to a shared buffer instead of allocating. Any returned slice
 * keeps that whole buffer alive.
 */
export function encodeIntoSharedBuffer(values: ReadonlyArray<unknown>, name = "value"): ByteSlice {
  if (shared.length >= SHARED_BYTES) shared = new ByteWriter(SHARED_BYTES)
  const start = shared.length
  try {
    writeArray(shared, values, VALUE, 0)
  } catch (cause) {
    shared.truncate(start)
    throw withRootName(cause, name)
  }
  return shared.since(start)
}

/**
 * Like {@link encode}, but appends to `writer`. Also throws TooLong if the encoding would exceed the writer's
 * size limit. On failure, the writer is unchanged.
 */
export function encodeInto(writer: ByteWriter, value: unknown, name = "value"): void {
  const start = writer.length
  try {
    writeValue(writer, value, VALUE, 0)
  } catch (cause) {
    writer.truncate(start)
    throw withRootName(cause, name)
  }
}

/**
 * Returns the canonical encoding of the fields of an actor or a plain object. Keys keep their insertion
 * order, because actor code can observe that order. The encoding does not record whether an object is frozen.
 *
 * Throws {@link Unsupported} for state that decoding could not restore exactly. For example, an object that
 * is referenced twice would be decoded as two objects, and a Buffer would be decoded as a Uint8Array.
 */
export function encodeState(state: object, name = "state", visited = new Set<object>()): Buffer {
  scratch.reset()
  encodeStateInto(scratch, state, name, visited)
  return scratch.take()
}

/** Like {@link encodeState}, but appends to `writer`. On failure, the writer is unchanged. */
export function encodeStateInto(
  writer: ByteWriter,
  state: object,
  name = "state",
  visited = new Set<object>(),
): void {
  const start = writer.length
  try {
    writeFields(writer, state, { purpose: "state", visited, kinds, keys })
  } catch (cause) {
    writer.truncate(start)
    throw withRootName(cause, name)
  }
}

/**
 * Decodes a canonical value. Throws {@link Malformed} for bytes that {@link encode} could not have produced.
 */
export function decode(bytes: Uint8Array): CanonicalValue {
  const reader = new ByteReader(bytes)
  const value = readValue(reader, "value", 0)
  reader.end()
  return value
}

/** Like {@link decode}, but reads the next value from `reader`. */
export function decodeFrom(reader: ByteReader): CanonicalValue {
  return readValue(reader, "value", 0)
}

/**
 * Decodes the fields of a state. Throws {@link Malformed} for bytes that {@link encodeState} could not have
 * produced.
 */
export function decodeState(bytes: Uint8Array): { readonly [key: string]: CanonicalValue } {
  const reader = new ByteReader(bytes)
  const state = readFields(reader)
  reader.end()
  return state
}

const kinds: Array<number> = []
const keys: Array<unknown> = []
const VALUE: EncoderState = { purpose: "value", visited: undefined, kinds, keys }
const scratch = new ByteWriter(4096)
const SHARED_BYTES = 16 * 1024
let shared = new ByteWriter(SHARED_BYTES)

/**
 * Converts an error thrown during encoding into the error to report. An `Unsupported` error gets the root
 * value's `name` prepended to its path. `TooLong` is returned unchanged. Any other error was thrown by code
 * inside the value, such as a Proxy trap, and is wrapped in `Unsupported`.
 */
function withRootName(cause: unknown, name: string): Unsupported | TooLong {
  if (cause instanceof TooLong) return cause
  if (cause instanceof Unsupported) return new Unsupported(`${name}${cause.path}`, cause.reason)
  const reason = "cannot be read: a part of it is a proxy, or is not what its prototype says"
  return new Unsupported(name, reason, { cause })
}
