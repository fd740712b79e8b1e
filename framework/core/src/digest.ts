import crypto from "node:crypto"
import type { Digest } from "./ids.ts"

/**
 * Node's one-shot hash function. A named import would be a syntax error on old Node versions, before the
 * version check could report them.
 */
export const { hash } = crypto

/** Length of a hexadecimal digest, in characters. */
export const DIGEST_LENGTH = 64

/**
 * Returns the SHA-256 digest in hexadecimal. For small inputs, node:crypto takes three times as long to
 * return a Buffer.
 */
export function digest(bytes: Uint8Array | string): Digest {
  return hash("sha256", bytes, "hex") as Digest // a Digest is hexadecimal SHA-256
}
