import { hash, randomBytes } from "node:crypto"

/**
 * Returns a new bearer token with 256 random bits. Give it to the caller, and its hash to the gateway.
 *
 * @example
 * ```ts
 * import { createToken, hashToken } from "lockstep/gateway"
 *
 * const token = createToken()
 * const caller = { name: "web", tokenHashes: [hashToken(token)] }
 * ```
 */
export function createToken(): string {
  return `lst_${randomBytes(32).toString("base64url")}`
}

/**
 * Returns the SHA-256 hash of a bearer token, as 64 hexadecimal digits. Whitespace around the token is ignored.
 *
 * @example
 * ```ts
 * import { readFileSync } from "node:fs"
 * import { hashToken } from "lockstep/gateway"
 *
 * const tokenHashes = [hashToken(readFileSync("web.token", "utf8"))]
 * ```
 */
export function hashToken(token: string): string {
  return hash("sha256", token.trim(), "hex")
}
