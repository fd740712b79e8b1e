import { createPrivateKey, type KeyObject } from "node:crypto"
import { identityIn, issueCredential, publicKeyOf } from "@lockstep/core"
import { nkeys } from "@nats-io/transport-node"

/** What a key file holds: an nkey seed, and below it, where `lockstep keys` made it, an authority and its credential. Printing it shows no secret. */
export interface Key {
  /** The public half, as the servers' configuration names it. */
  readonly nkey: string
  readonly secret: KeyObject
  readonly issued?: { readonly authority: string; readonly holder: string; readonly credential: Buffer }
}

/** The text of a new key file. */
export function makeKey(issued?: { readonly by: Key; readonly holder: string }): string {
  const seed = `${Buffer.from(nkeys.createUser().getSeed()).toString()}\n`
  if (issued === undefined) return seed
  const credential = issueCredential(issued.by.secret, issued.holder, parseKey(seed).secret)
  return `${seed}authority ${publicKeyOf(issued.by.secret)}\ncredential ${credential.toString("base64url")}\n`
}

/** Throws TypeError, which repeats nothing of the text. */
export function parseKey(text: string): Key {
  const key = keyOf(SEED.exec(text)?.[0] ?? "")
  if (!/\b(authority|credential)\s/.test(text)) return key
  const [, authority, encoded = ""] = /authority\s+([\w-]{43})\s+credential\s+([\w-]+)/.exec(text) ?? []
  const credential = Buffer.from(encoded, "base64url")
  const identity = authority === undefined ? undefined : identityIn(credential, authority)
  if (authority === undefined || !identity || publicKeyOf(identity.key) !== publicKeyOf(key.secret))
    throw new TypeError("its credential is damaged, or of another key")
  return { ...key, issued: { authority, holder: identity.holder, credential } }
}

/** Where a holder is answered: permissions let nobody else listen there. */
export function inboxOf(holder: string): string {
  return `_INBOX.${holder}`
}

function keyOf(seed: string): Key {
  try {
    const pair = nkeys.fromSeed(Buffer.from(seed))
    const raw = (pair as unknown as { getRawSeed(): Uint8Array }).getRawSeed() // its class has it
    // the library signs 50 times more slowly
    const secret = createPrivateKey({ format: "der", type: "pkcs8", key: Buffer.concat([PKCS8, raw]) })
    return { nkey: pair.getPublicKey(), secret }
  } catch {
    throw new TypeError("it holds no intact nkey seed of a user, which is 58 characters that begin with SU")
  }
}

const SEED = /\bSU[A-Z2-7]{56}\b/
/** What stands before the 32 bytes of an Ed25519 key (RFC 8410). */
const PKCS8 = Buffer.from("302e020100300506032b657004220420", "hex")
