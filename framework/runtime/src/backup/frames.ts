import { type CanonicalValue, decode, encode, Malformed } from "@lockstep/core"

// Archives and seeds are sequences of frames: a length, the complement of that length, and a canonical value.
// The complement keeps a damaged length from making a reader buffer the rest of its input.

const HEAD_BYTES = 8

export function encodeFrame(value: unknown): Buffer {
  const body = encode(value)
  const head = Buffer.alloc(HEAD_BYTES)
  head.writeUInt32BE(body.length, 0)
  head.writeUInt32BE(~body.length >>> 0, 4)
  return Buffer.concat([head, body])
}

/** Yields each frame's value and bytes. Throws Malformed if the input is damaged or ends inside a frame. */
export async function* decodeFrames(
  input: AsyncIterable<Uint8Array>,
): AsyncGenerator<{ readonly value: CanonicalValue; readonly bytes: Buffer }> {
  let [chunks, size, needed]: [Array<Uint8Array>, number, number] = [[], 0, HEAD_BYTES]
  for await (const chunk of input) {
    chunks.push(chunk)
    size += chunk.length
    if (size < needed) continue
    let rest = Buffer.concat(chunks)
    for (needed = frameBytesOf(rest); rest.length >= needed; needed = frameBytesOf(rest)) {
      const bytes = rest.subarray(0, needed)
      rest = rest.subarray(needed)
      yield { value: decode(bytes.subarray(HEAD_BYTES)), bytes }
    }
    chunks = [rest]
    size = rest.length
  }
  if (size > 0) throw new Malformed("it ends in the middle of a record")
}

/** Returns how many bytes the first frame needs, as far as `bytes` tells. */
function frameBytesOf(bytes: Buffer): number {
  if (bytes.length < HEAD_BYTES) return HEAD_BYTES
  const length = bytes.readUInt32BE(0)
  if (bytes.readUInt32BE(4) !== ~length >>> 0) throw new Malformed("the length of a record is damaged")
  return HEAD_BYTES + length
}
