// Node's global Buffer is a getter, which would cost a call per command.
import { Buffer } from "node:buffer"

/**
 * Thrown by a decoder when bytes do not match the expected format. The code that received the bytes catches
 * this error, and either replies with a refusal or counts the message as invalid.
 */
export class Malformed extends Error {
  readonly _tag = "Malformed"
  override readonly name = "Malformed"
}

/** Thrown when the data on this replica's disk differs from what was written. */
export class StoreDamaged extends Malformed {}

/** Returns the result of `read`, or undefined if it throws {@link Malformed}. */
export function unlessMalformed<Value>(read: () => Value): Value | undefined {
  try {
    return read()
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}

/** Thrown when a write would exceed the limit set by {@link ByteWriter.setLimit}. */
export class TooLong extends Error {
  readonly _tag = "TooLong"
  override readonly name = "TooLong"
}

/**
 * A byte range within a buffer. Used instead of `Buffer.subarray` views, which take twice the memory and are
 * slower to create.
 */
export interface ByteSlice {
  readonly buffer: Buffer
  readonly start: number
  readonly end: number
}

/** Returns a slice that covers all of `bytes`. */
export function sliceOf(bytes: Uint8Array): ByteSlice {
  return { buffer: asBuffer(bytes), start: 0, end: bytes.length }
}

/** Returns a view of the slice's bytes, without copying. */
export function bytesOf({ buffer, start, end }: ByteSlice): Buffer {
  return buffer.subarray(start, end)
}

export function readerOf({ buffer, start, end }: ByteSlice): ByteReader {
  return new ByteReader(buffer, start, end)
}

/**
 * A growable buffer for encoding. Reuse one writer for many values: `reset`, write, then `take` or `view`.
 */
export class ByteWriter {
  #buffer: Buffer
  #length = 0
  /**
   * The smaller of the buffer's size and the write limit. A write that ends at or before this offset needs
   * neither a larger buffer nor a limit check.
   */
  #capacity: number
  /** The offset beyond which writes throw {@link TooLong}. */
  #limit = NO_LIMIT

  constructor(capacityBytes = 1024) {
    this.#buffer = Buffer.allocUnsafeSlow(capacityBytes)
    this.#capacity = capacityBytes
  }

  /**
   * Allows about `bytesMax` more bytes; further writes throw {@link TooLong}. Without an argument, removes
   * the limit. The cutoff depends only on the bytes written, so it is the same on all replicas.
   */
  setLimit(bytesMax?: number): void {
    this.#limit = bytesMax === undefined ? NO_LIMIT : this.#length + bytesMax
    this.#capacity = this.#limit < this.#buffer.length ? this.#limit : this.#buffer.length
  }

  get length(): number {
    return this.#length
  }

  reset(): void {
    this.#length = 0
  }

  /** Discards everything after `length`, for example a value that failed to encode. */
  truncate(length: number): void {
    this.#length = length
  }

  /** Returns a copy of the bytes written so far. */
  take(): Buffer {
    const [from, length] = [this.#buffer, this.#length]
    const copy = Buffer.allocUnsafe(length)
    if (length < SHORT_COPY) for (let i = 0; i < length; i++) copy[i] = from[i] as number // index is in bounds
    else from.copy(copy, 0, 0, length) // three times as fast as Buffer.from(view)
    return copy
  }

  /**
   * Returns a slice of the bytes written from offset `start` on, without copying. The slice stays valid until
   * those bytes are overwritten, which can happen only after {@link reset} or {@link truncate}.
   */
  since(start: number): ByteSlice {
    return { buffer: this.#buffer, start, end: this.#length }
  }

  /** Returns the byte written at `index`. */
  at(index: number): number {
    return this.#buffer[index] ?? 0
  }

  /** Returns a view of the bytes written so far, valid until the next write. */
  view(): Buffer {
    return this.#buffer.subarray(0, this.#length)
  }

  byte(value: number): void {
    this.#reserve(1)
    this.#buffer[this.#length++] = value
  }

  /** Writes an integer from 0 to 2^53 − 1 as a varint: seven bits per byte, least significant first. */
  varint(value: number): void {
    this.#reserve(8)
    const buffer = this.#buffer
    while (value > INT32_MAX) {
      buffer[this.#length++] = (value % 0x80) | 0x80
      value = Math.floor(value / 0x80)
    }
    // Most values fit in 31 bits, where shifts are much faster than division.
    let rest = value | 0
    for (; rest >= 0x80; rest >>= 7) buffer[this.#length++] = (rest & 0x7f) | 0x80
    buffer[this.#length++] = rest
  }

  float64(value: number): void {
    this.#reserve(8)
    this.#length = this.#buffer.writeDoubleBE(value, this.#length)
  }

  uint64(value: bigint): void {
    this.#reserve(8)
    this.#length = this.#buffer.writeBigUInt64BE(value, this.#length)
  }

  /** Like `uint64`, for an integer from 0 to 2^53 − 1. Avoids the conversion to bigint. */
  natural64(value: number): void {
    this.#reserve(8)
    const high = Math.floor(value / 0x1_0000_0000)
    this.#length = this.#buffer.writeUInt32BE(high, this.#length)
    this.#length = this.#buffer.writeUInt32BE(value - high * 0x1_0000_0000, this.#length)
  }

  raw(bytes: Uint8Array): void {
    this.#copy(bytes, 0, bytes.length)
  }

  /** Writes the length as a varint, then the bytes. */
  bytes(bytes: Uint8Array): void {
    this.varint(bytes.length)
    this.raw(bytes)
  }

  /** Writes the slice's length as a varint, then its bytes. */
  slice({ buffer, start, end }: ByteSlice): void {
    this.varint(end - start)
    this.#copy(buffer, start, end)
  }

  /** Writes the byte length as a varint, then the UTF-8 bytes. The string must be well formed. */
  string(text: string): void {
    const length = text.length
    if (length < SHORT) {
      this.#reserve(1 + length)
      const buffer = this.#buffer
      const start = this.#length + 1
      let i = 0
      for (; i < length; i++) {
        const code = text.charCodeAt(i)
        if (code >= 0x80) break
        buffer[start + i] = code
      }
      if (i === length) {
        buffer[this.#length] = length
        this.#length = start + length
        return
      }
    }
    if (this.#length + 8 + 3 * length <= this.#capacity) return this.#fittingString(text)
    const size = Buffer.byteLength(text, "utf8")
    this.varint(size)
    this.#reserve(size)
    this.#length += this.#buffer.write(text, this.#length, "utf8")
  }

  /** Encodes before it measures, which saves a pass over the text. Only other characters than ASCII may have to move. */
  #fittingString(text: string): void {
    const [buffer, start] = [this.#buffer, this.#length]
    const at = start + varintSizeOf(text.length)
    const size = buffer.write(text, at)
    const end = start + varintSizeOf(size) + size
    if (end > at + size) buffer.copyWithin(end - size, at, at + size)
    this.varint(size)
    this.#length = end
  }

  /** Writes ASCII text without a length prefix, for fixed-length values such as a digest. */
  ascii(text: string): void {
    this.#reserve(text.length)
    this.#length += this.#buffer.write(text, this.#length, "latin1")
  }

  #copy(from: Uint8Array, start: number, end: number): void {
    const length = end - start
    this.#reserve(length)
    const [to, at] = [this.#buffer, this.#length]
    if (length >= SHORT_COPY) to.set(length === from.length ? from : from.subarray(start, end), at)
    else for (let i = 0; i < length; i++) to[at + i] = from[start + i] as number // index is in bounds
    this.#length = at + length
  }

  #reserve(size: number): void {
    if (this.#length + size > this.#capacity) this.#grow(size)
  }

  #grow(size: number): void {
    if (this.#length + size > this.#limit) throw new TooLong()
    const grown = Buffer.allocUnsafeSlow(Math.max(this.#buffer.length * 2, this.#length + size))
    this.#buffer.copy(grown, 0, 0, this.#length)
    this.#buffer = grown
    this.#capacity = this.#limit < grown.length ? this.#limit : grown.length
  }
}

/**
 * Reads values written by {@link ByteWriter}. Throws {@link Malformed} for bytes that the writer could not
 * have produced.
 *
 * If a call's arguments are malformed, this reader's error message becomes part of the call's result, which
 * must be identical on all replicas. Change the error messages only together with a new `SEMANTICS_VERSION`.
 */
export class ByteReader {
  readonly #buffer: Buffer
  readonly #end: number
  #at: number
  /**
   * The whole buffer as a Latin-1 string, from which short strings are sliced. Set by `enableStringSlicing`.
   */
  #text: string | undefined

  /** Reads the bytes from `start` (inclusive) to `end` (exclusive). */
  constructor(bytes: Uint8Array, start = 0, end = bytes.length) {
    this.#buffer = asBuffer(bytes)
    this.#at = start
    this.#end = end
  }

  /** All bytes, including those outside the range that is read. */
  get buffer(): Buffer {
    return this.#buffer
  }

  get position(): number {
    return this.#at
  }

  get remaining(): number {
    return this.#end - this.#at
  }

  byte(): number {
    if (this.#at >= this.#end) throw new Malformed("the bytes end too early")
    return this.#buffer[this.#at++] as number // bounds checked above
  }

  flag(): boolean {
    const value = this.byte()
    if (value > 1) throw new Malformed("a boolean byte is neither 0 nor 1")
    return value === 1
  }

  varint(): number {
    const first = this.byte()
    return first < 0x80 ? first : this.#longVarint(first & 0x7f) // most values fit in one byte
  }

  #longVarint(lowest: number): number {
    let value = lowest
    let scale = 0x80
    for (let i = 1; i < 8; i++) {
      const byte = this.byte()
      value += (byte & 0x7f) * scale
      if (byte < 0x80) {
        if (byte === 0) throw new Malformed("a number is not in its shortest form")
        if (value > Number.MAX_SAFE_INTEGER) break
        return value
      }
      scale *= 0x80
    }
    throw new Malformed("a number is larger than 2^53 − 1")
  }

  /**
   * Reads a count of items that take at least one byte each. Rejects counts above the remaining bytes, so a
   * forged count cannot force a large allocation.
   */
  count(): number {
    const count = this.varint()
    if (count > this.remaining) throw new Malformed("a count is larger than the bytes that follow")
    return count
  }

  float64(): number {
    return this.#buffer.readDoubleBE(this.#advance(8))
  }

  uint64(): bigint {
    return this.#buffer.readBigUInt64BE(this.#advance(8))
  }

  /** Reads `length` bytes as a view of the input, without copying. */
  raw(length: number): Buffer {
    const start = this.#advance(length)
    return this.#buffer.subarray(start, start + length)
  }

  bytes(): Buffer {
    return this.raw(this.varint())
  }

  /**
   * Speeds up reading many short strings about threefold: decodes the whole buffer to one string now, so that
   * later reads return substrings of it. Each substring keeps the whole string in memory, so use
   * {@link copyString} before storing one.
   */
  enableStringSlicing(): void {
    this.#text = this.#buffer.toString("latin1", 0, this.#end)
  }

  string(): string {
    const length = this.varint()
    const start = this.#advance(length)
    if (length < SHORT && isAscii(this.#buffer, start, this.#at))
      return this.#text?.slice(start, this.#at) ?? this.#buffer.toString("latin1", start, this.#at)
    const text = this.#buffer.toString("utf8", start, start + length)
    // Decoding replaces invalid UTF-8 by U+FFFD. Reject it: two different byte strings must never decode to
    // the same text.
    if (
      text.includes("\uFFFD") &&
      Buffer.compare(Buffer.from(text, "utf8"), this.#buffer.subarray(start, start + length)) !== 0
    )
      throw new Malformed("a text is not UTF-8")
    return text
  }

  /** Reads a string and validates it with `make`, such as an id constructor. */
  name<Name>(make: (text: string) => Name): Name {
    const text = this.string()
    try {
      return make(text)
    } catch {
      throw new Malformed(`${JSON.stringify(text.slice(0, 64))} is not a valid ${make.name}`)
    }
  }

  ascii(length: number): string {
    const start = this.#advance(length)
    return this.#buffer.toString("latin1", start, start + length)
  }

  /** Returns already-read bytes as hexadecimal. */
  hexAt(start: number, length: number): string {
    return this.#buffer.toString("hex", start, start + length)
  }

  /** Returns the bytes from `start` to the current position as a Latin-1 string. */
  latin1Since(start: number): string {
    return this.#text?.slice(start, this.#at) ?? this.#buffer.toString("latin1", start, this.#at)
  }

  skip(length: number): void {
    this.#advance(length)
  }

  end(): void {
    if (this.#at !== this.#end) throw new Malformed(`${this.remaining} bytes follow the end`)
  }

  #advance(length: number): number {
    const start = this.#at
    if (length > this.#end - start) throw new Malformed("the bytes end too early")
    this.#at = start + length
    return start
  }
}

const INT32_MAX = 0x7fff_ffff

/**
 * The value of a writer's limit when no limit is set. It is 2 GiB rather than Infinity, because V8 reads a
 * small integer field faster than a floating-point one, and the limit is read for every value.
 */
const NO_LIMIT = INT32_MAX

/**
 * Below this string length, processing a string in a JavaScript loop is faster than calling Node's native
 * UTF-8 functions. Most strings, such as actor keys, method names and client ids, are this short.
 */
const SHORT = 64

/**
 * Below this many bytes, copying in a JavaScript loop is faster than calling Node's native copy. Most encoded
 * arguments are this short.
 */
const SHORT_COPY = 32

/** `value` must be below 2^32. */
function varintSizeOf(value: number): number {
  return Math.ceil((32 - Math.clz32(value | 1)) / 7)
}

function isAscii(bytes: Buffer, start: number, end: number): boolean {
  for (let i = start; i < end; i++) if ((bytes[i] as number) >= 0x80) return false // index is in bounds
  return true
}

/** Returns a copy of the string that does not retain a larger string that it was sliced from. */
export function copyString(text: string): string {
  return text.length < SLICED_LENGTH_MIN ? text : Buffer.from(text, "utf8").toString("utf8")
}

/** V8 copies a shorter substring by itself. */
const SLICED_LENGTH_MIN = 13

/**
 * Returns the bytes in memory of their own, and copies them if necessary. Use it for bytes that are kept for long:
 * a view retains its whole buffer, and Node cuts most small buffers from a shared one of 64 kB.
 */
export function ownBytes(bytes: Uint8Array): Buffer {
  return bytes.buffer.byteLength === bytes.length ? asBuffer(bytes) : ownCopyOf(bytes)
}

/** Returns a copy that retains no other memory. */
export function ownCopyOf(bytes: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  copy.set(bytes)
  return copy
}

/** Returns a Buffer view of the bytes, without copying. Buffer's methods are faster than DataView's. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}
