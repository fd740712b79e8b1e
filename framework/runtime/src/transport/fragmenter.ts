/** Maximum payload of one fragment, even if the servers accept larger messages. */
export const FRAGMENT_BYTES_MAX = 512 * 1024
/** First byte of a fragment. No other replica message starts with this byte. */
const FRAGMENT_TAG = 0x58
/** Size of a fragment header: the tag, the fragment's offset and the total message length. */
const HEADER_BYTES = 9

/**
 * Maximum number of partly received messages that are buffered. On overflow, the oldest is dropped. Without
 * this limit, any client could exhaust a replica's memory if the NATS server does not restrict who may
 * publish.
 */
const PARTIAL_MESSAGES_MAX = 64

/**
 * Splits messages that exceed the NATS payload limit into ordered fragments, and reassembles them. If one
 * fragment is lost, the whole message is lost.
 */
export class Fragmenter {
  readonly #bytesMax: number
  /** Fragments received so far, by sender. */
  readonly #partials = new Map<string, { readonly parts: Array<Uint8Array>; bytes: number }>()

  /**
   * Messages larger than `bytesMax` are dropped instead of reassembled, because a faulty sender could send
   * fragments without end.
   */
  constructor(bytesMax = Number.POSITIVE_INFINITY) {
    this.#bytesMax = bytesMax
  }

  /**
   * Returns the complete message once its last fragment arrives, otherwise undefined. An unfragmented message
   * is returned unchanged.
   */
  reassemble(from: string, message: Uint8Array): Uint8Array | undefined {
    if (message[0] !== FRAGMENT_TAG || message.length < HEADER_BYTES) return message
    const header = Buffer.from(message.buffer, message.byteOffset, HEADER_BYTES)
    const [at, total] = [header.readUInt32LE(1), header.readUInt32LE(5)]
    const partial = at === 0 ? { parts: [], bytes: 0 } : this.#partials.get(from)
    this.#partials.delete(from)
    if (partial?.bytes !== at || total > this.#bytesMax) return undefined
    partial.parts.push(message.subarray(HEADER_BYTES))
    partial.bytes += message.length - HEADER_BYTES
    if (partial.bytes >= total) return Buffer.concat(partial.parts)
    this.#partials.set(from, partial)
    for (const oldest of this.#partials.keys()) {
      if (this.#partials.size <= PARTIAL_MESSAGES_MAX) break
      this.#partials.delete(oldest)
    }
    return undefined
  }

  /**
   * Splits `bytes` into messages of at most `payloadBytesMax` bytes. A message that already fits is sent
   * unchanged.
   */
  *split(bytes: Uint8Array, payloadBytesMax = FRAGMENT_BYTES_MAX): Generator<Uint8Array> {
    if (bytes.length <= payloadBytesMax) return yield bytes
    const size = Math.min(FRAGMENT_BYTES_MAX, payloadBytesMax - HEADER_BYTES)
    for (let at = 0; at < bytes.length; at += size) {
      const header = Buffer.alloc(HEADER_BYTES)
      header[0] = FRAGMENT_TAG
      header.writeUInt32LE(at, 1)
      header.writeUInt32LE(bytes.length, 5)
      yield Buffer.concat([header, bytes.subarray(at, at + size)])
    }
  }
}
