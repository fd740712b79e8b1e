/** Bytes of one part, at most, even if the servers take more. */
export const PART_BYTES_MAX = 512 * 1024
/** No other message of replicas begins with it. */
const PARCEL = 0x58
/** That byte, where the part begins, and how many bytes there are of the whole. */
const HEADER_BYTES = 9

/** Senders of whom some is there and some is not, at most: anybody may write on a subject where nothing is forbidden. The oldest goes first. */
const COMING_MAX = 64

/** What replicas tell each other may be larger than a message: it goes in parts, one behind the other. Where one is lost, all of it is. */
export class Parcels {
  readonly #bytesMax: number
  /** What has come so far, by where it came from. */
  readonly #coming = new Map<string, { readonly parts: Array<Uint8Array>; bytes: number }>()

  /** Larger ones than this are not put together: whoever may lie may say that there is no end. */
  constructor(bytesMax = Number.POSITIVE_INFINITY) {
    this.#bytesMax = bytesMax
  }

  /** The whole, once all of it is here. */
  unpack(from: string, message: Uint8Array): Uint8Array | undefined {
    if (message[0] !== PARCEL || message.length < HEADER_BYTES) return message
    const header = Buffer.from(message.buffer, message.byteOffset, HEADER_BYTES)
    const [at, total] = [header.readUInt32LE(1), header.readUInt32LE(5)]
    const coming = at === 0 ? { parts: [], bytes: 0 } : this.#coming.get(from)
    this.#coming.delete(from)
    if (coming?.bytes !== at || total > this.#bytesMax) return undefined
    coming.parts.push(message.subarray(HEADER_BYTES))
    coming.bytes += message.length - HEADER_BYTES
    if (coming.bytes >= total) return Buffer.concat(coming.parts)
    this.#coming.set(from, coming)
    for (const oldest of this.#coming.keys()) {
      if (this.#coming.size <= COMING_MAX) break
      this.#coming.delete(oldest)
    }
    return undefined
  }

  /** Messages of at most `payloadBytesMax`. What fits into one is left as it is. */
  *pack(bytes: Uint8Array, payloadBytesMax = PART_BYTES_MAX): Generator<Uint8Array> {
    if (bytes.length <= payloadBytesMax) return yield bytes
    const size = Math.min(PART_BYTES_MAX, payloadBytesMax - HEADER_BYTES)
    for (let at = 0; at < bytes.length; at += size) {
      const header = Buffer.alloc(HEADER_BYTES)
      header[0] = PARCEL
      header.writeUInt32LE(at, 1)
      header.writeUInt32LE(bytes.length, 5)
      yield Buffer.concat([header, bytes.subarray(at, at + size)])
    }
  }
}
