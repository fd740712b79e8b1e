import crypto from "node:crypto"
import type { Digest } from "./ids.ts"

/**
 * Node's one-shot hash function, read from the default export. On old Node versions that lack it, a named
 * import would fail with a syntax error before Lockstep could report that the Node version is unsupported.
 */
export const { hash } = crypto

/** Length of a hexadecimal digest, in characters. */
export const DIGEST_LENGTH = 64

/**
 * Returns the SHA-256 digest as a hexadecimal string. A string is used because node:crypto returns one three
 * times as fast as a Buffer for small inputs.
 */
export function digest(bytes: Uint8Array | string): Digest {
  return hash("sha256", bytes, "hex") as Digest // a Digest is hexadecimal SHA-256
}

/** Returns the bytes of the SHA-256 digest as Latin-1 text. */
export function binaryDigest(bytes: Uint8Array | string): string {
  return hash("sha256", bytes, "binary")
}
