import { createPublicKey, type KeyObject, sign, verify } from "node:crypto"

/**
 * Issues a credential in which the authority certifies that an Ed25519 key belongs to `holder`. Layout:
 * signature, public key, holder name. The holder is `operator`, `replica-<name>` or `caller-<name>`.
 */
export function issueCredential(authority: KeyObject, holder: string, key: KeyObject): Buffer {
  const claim = Buffer.concat([Buffer.from(publicKeyOf(key), "base64url"), Buffer.from(holder)])
  return Buffer.concat([sign(null, Buffer.concat([PURPOSE, claim]), authority), claim])
}

/** The holder name and public key that a credential certifies. */
export interface CredentialIdentity {
  readonly holder: string
  readonly key: KeyObject
}

/**
 * Checks that a credential was signed by the authority whose public key is `authority`. Returns the holder
 * name and public key that the credential certifies, or undefined if the check fails.
 */
export function verifyCredential(credential: Buffer, authority: string): CredentialIdentity | undefined {
  const [signature, claim] = [credential.subarray(0, SIGNATURE_BYTES), credential.subarray(SIGNATURE_BYTES)]
  if (claim.length <= KEY_BYTES) return undefined
  if (!verify(null, Buffer.concat([PURPOSE, claim]), keyOf(authority), signature)) return undefined
  return { holder: claim.toString("utf8", KEY_BYTES), key: keyOf(claim.toString("base64url", 0, KEY_BYTES)) }
}

/** Returns the public half of a key, in base64url. */
export function publicKeyOf(key: KeyObject): string {
  return key.export({ format: "jwk" }).x ?? ""
}

function keyOf(x: string): KeyObject {
  return createPublicKey({ format: "jwk", key: { kty: "OKP", crv: "Ed25519", x } })
}

export const SIGNATURE_BYTES = 64
const KEY_BYTES = 32
const PURPOSE = Buffer.from("lockstep credential\0")
