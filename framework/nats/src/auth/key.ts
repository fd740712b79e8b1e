import { createHmac, createPrivateKey, type KeyObject } from "node:crypto"
import { verifyCredential, issueCredential, publicKeyOf } from "@lockstep/core"
import { nkeys } from "@nats-io/transport-node"

/**
 * A parsed key file. It always holds a NATS key pair (nkey). If `lockstep keys` created the file, it also
 * holds a credential for signing messages and the public key of the credential's issuer. Printing this object
 * reveals no secret.
 */
export interface NatsKey {
  /** The public nkey, as it appears in the NATS server configuration. */
  readonly nkey: string
  readonly secret: KeyObject
  readonly issued?: { readonly authority: string; readonly holder: string; readonly credential: Buffer }
}

/**
 * Generates a NATS key and returns the contents of its key file. If `issued` is given, the file also contains
 * a credential, which certifies that the new key belongs to `issued.holder`. The credential is signed with
 * the key `issued.by`.
 */
export function generateKeyFileText(issued?: { readonly by: NatsKey; readonly holder: string }): string {
  const seed = `${Buffer.from(nkeys.createUser().getSeed()).toString()}\n`
  if (issued === undefined) return seed
  const credential = issueCredential(issued.by.secret, issued.holder, parseKey(seed).secret)
  return `${seed}authority ${publicKeyOf(issued.by.secret)}\ncredential ${credential.toString("base64url")}\n`
}

/** Returns the file contents of a second key, which only the holder of `key` can compute. */
export function deriveKeyFileText({ secret }: NatsKey, purpose: string): string {
  const raw = createHmac("sha256", secret.export({ format: "der", type: "pkcs8" })).update(
    `lockstep ${purpose}`,
  )
  return `${encodeUserSeed(raw.digest())}\n`
}

/** A seed is a prefix, 32 bytes and their CRC-16/XMODEM, in base 32. The nkeys library encodes only random ones. */
function encodeUserSeed(raw: Buffer): string {
  const bytes = [0x95, 0, ...raw]
  let crc = 0
  for (const byte of bytes) {
    crc ^= byte << 8
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff
  }
  const bits = [...bytes, crc & 0xff, crc >> 8].map((byte) => byte.toString(2).padStart(8, "0")).join("")
  return `${bits}00`.replaceAll(/.{5}/g, (five) =>
    "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".charAt(Number.parseInt(five, 2)),
  )
}

/** Parses the contents of a key file. Throws a TypeError if they are invalid; the error never quotes them. */
export function parseKey(text: string): NatsKey {
  const key = keyFromSeed(seedOf(text))
  if (!/\b(authority|credential)\s/.test(text)) return key
  const [, authority, encoded = ""] = /authority\s+([\w-]{43})\s+credential\s+([\w-]+)/.exec(text) ?? []
  const credential = Buffer.from(encoded, "base64url")
  const identity = authority === undefined ? undefined : verifyCredential(credential, authority)
  if (authority === undefined || !identity || publicKeyOf(identity.key) !== publicKeyOf(key.secret))
    throw new TypeError("the signing credential in the key file is corrupt or belongs to a different key")
  return { ...key, issued: { authority, holder: identity.holder, credential } }
}

/**
 * The inbox prefix on which a key holder receives replies. NATS permissions prevent other users from
 * subscribing to it.
 */
export function inboxPrefixOf(holder: string): string {
  return `_INBOX.${holder}`
}

/** Returns the nkey seed in the contents of a key file, or no bytes if there is none. */
function seedOf(text: string): Buffer {
  return Buffer.from(SEED.exec(text)?.[0] ?? "")
}

function keyFromSeed(seed: Buffer): NatsKey {
  try {
    const pair = nkeys.fromSeed(seed)
    const raw = (pair as unknown as { getRawSeed(): Uint8Array }).getRawSeed() // the implementing class has this method
    // Sign with node:crypto, which is 50 times faster than the nkeys library.
    const secret = createPrivateKey({ format: "der", type: "pkcs8", key: Buffer.concat([PKCS8_PREFIX, raw]) })
    return { nkey: pair.getPublicKey(), secret }
  } catch {
    throw new TypeError(
      "no valid NATS user seed was found (a private key of 58 characters that starts with SU)",
    )
  }
}

const SEED = /\bSU[A-Z2-7]{56}\b/
/** The PKCS #8 DER prefix that precedes the 32 bytes of an Ed25519 private key (RFC 8410). */
const PKCS8_PREFIX = Buffer.from("302e020100300506032b657004220420", "hex")
