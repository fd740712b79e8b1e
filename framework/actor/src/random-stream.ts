import { createHash } from "node:crypto"
import { publicWordsOf } from "./earlier/public-stream.ts"

// Replicas vote on these values. Change them only with `SEMANTICS_VERSION`.

/** One block takes a single permutation of SHAKE256, and holds eight UUIDs. */
const BLOCK_BYTES = 128

/** The random values of one command or run. Without the secret, neither the seed nor some values reveal any other. */
export class RandomStream {
  /** Returns the next 32 bits as an unsigned integer. */
  readonly #next: () => number

  /** Derives the values from the seed and the `secret`. Anyone who knows the seed can compute them if there is no secret. */
  constructor(secret: string | undefined, seed: string) {
    this.#next = secret === undefined ? publicWordsOf(seed) : secretWordsOf(secret, seed)
  }

  /** Returns a number in [0, 1). */
  real(): number {
    // 53 random bits: 27 high and 26 low.
    return ((this.#next() >>> 5) * 0x4000000 + (this.#next() >>> 6)) / 0x20000000000000
  }

  uuid(): string {
    const hex = [0, 1, 2, 3].map(() => this.#next().toString(16).padStart(8, "0")).join("")
    const variant = ((Number.parseInt(hex.charAt(16), 16) & 0x3) | 0x8).toString(16)
    return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-4${hex.slice(13, 16)}-${variant}${hex.slice(17, 20)}-${hex.slice(20)}`
  }
}

/** Returns the words of SHAKE256 in counter mode. A sponge whose input starts with a secret is a keyed hash. */
function secretWordsOf(secret: string, seed: string): () => number {
  let [block, blocks, offset] = [NO_BYTES, 0, 0]
  return () => {
    if (offset === block.length) {
      const input = `${secret} ${blocks++} ${seed}`
      block = createHash("shake256", { outputLength: BLOCK_BYTES }).update(input).digest()
      offset = 0
    }
    offset += 4
    return block.readUInt32BE(offset - 4)
  }
}

const NO_BYTES = Buffer.alloc(0)
