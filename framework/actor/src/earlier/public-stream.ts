import { createHash } from "node:crypto"

/**
 * Returns the sfc32 generator (Doty-Humphrey, PractRand), seeded with the SHA-256 of a string. Each call of it gives
 * 32 bits. Anyone can compute them. It serves the entries and runs that precede a partition's secret, and values that
 * must not depend on one.
 */
export function publicWordsOf(seed: string): () => number {
  const bytes = createHash("sha256").update(seed).digest()
  let [a, b, c, counter] = [
    bytes.readInt32LE(0),
    bytes.readInt32LE(4),
    bytes.readInt32LE(8),
    bytes.readInt32LE(12),
  ]
  return () => {
    const sum = (a + b + counter) | 0
    counter = (counter + 1) | 0
    a = b ^ (b >>> 9)
    b = (c + (c << 3)) | 0
    c = (((c << 21) | (c >>> 11)) + sum) | 0
    return sum >>> 0
  }
}
