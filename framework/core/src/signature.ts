import { type KeyObject, sign, verify } from "node:crypto"
import { askerOf } from "./ask.ts"
import { asBuffer } from "./bytes.ts"
import { type Identity, identityIn, SIGNATURE_BYTES } from "./credential.ts"
import { digest } from "./digest.ts"
import type { ReplicaId } from "./ids.ts"
import { OPERATOR } from "./roster.ts"

// In a signed group every entry, and every question to a replica, is: "S", the credential's length, the credential, a signature, the payload.
// The signature covers the log's id, where the message goes, and the payload, which names client, session and number.

/** Signs what one holder sends to one partition. */
export class Signer {
  readonly #logId: string
  readonly #secret: KeyObject
  readonly #head: Buffer

  constructor(logId: string, secret: KeyObject, credential: Buffer) {
    this.#logId = logId
    this.#secret = secret
    this.#head = Buffer.concat([Buffer.of(VERSION, credential.length), credential])
  }

  entry(source: string, payload: Uint8Array): Buffer {
    return this.#sign(source, payload)
  }

  question(to: ReplicaId, payload: Uint8Array): Buffer {
    return this.#sign(`ask.${to}`, payload)
  }

  #sign(place: string, payload: Uint8Array): Buffer {
    return Buffer.concat([
      this.#head,
      sign(null, covered(this.#logId, place, payload), this.#secret),
      payload,
    ])
  }
}

/**
 * Yields the payload of what is signed by the one whom it names, and no bytes otherwise: to every protocol that is garbage. The verdict depends
 * on the message alone, so it is the same on all replicas, and at every replay.
 */
export class Verifier {
  readonly #logId: string
  readonly #authority: string
  /** By credential. Genuine ones only, so that no flood fills it. */
  readonly #known = new Map<string, Identity>()

  constructor(log: { readonly logId: string; readonly authority: string }) {
    this.#logId = log.logId
    this.#authority = log.authority
  }

  entry(source: string, bytes: Uint8Array): Uint8Array {
    return this.#verify(source, asBuffer(bytes), () => source)
  }

  question(to: ReplicaId, bytes: Uint8Array): Uint8Array {
    return this.#verify(`ask.${to}`, asBuffer(bytes), (payload) => `client.${askerOf(payload) ?? ""}`)
  }

  #verify(place: string, bytes: Buffer, sourceOf: (payload: Buffer) => string): Uint8Array {
    const start = 2 + (bytes[1] ?? 0)
    const end = start + SIGNATURE_BYTES
    if (bytes[0] !== VERSION || bytes.length <= end) return GARBAGE
    const [identity, payload] = [this.#identify(bytes.subarray(2, start)), bytes.subarray(end)]
    if (identity === undefined || identity.holder !== holderOf(sourceOf(payload))) return GARBAGE
    const signature = bytes.subarray(start, end)
    return verify(null, covered(this.#logId, place, payload), identity.key, signature) ? payload : GARBAGE
  }

  #identify(credential: Buffer): Identity | undefined {
    const text = credential.toString("latin1")
    const identity = this.#known.get(text) ?? identityIn(credential, this.#authority)
    if (this.#known.size >= KNOWN_MAX) this.#known.clear()
    if (identity !== undefined) this.#known.set(text, identity)
    return identity
  }
}

/** In a signed group a client's id is `<caller>--<anything>`. Undefined for other ids. */
export function callerOf(client: string): string | undefined {
  const end = client.lastIndexOf("--")
  return end > 0 ? client.slice(0, end) : undefined
}

/** Who alone may write entries of this source. */
export function holderOf(source: string): string | undefined {
  if (source === OPERATOR) return OPERATOR
  if (source.startsWith("replica.")) return source.replace(".", "-")
  const caller = source.startsWith("client.") ? callerOf(source.slice("client.".length)) : undefined
  return caller && `caller-${caller}`
}

function covered(logId: string, place: string, payload: Uint8Array): Buffer {
  return Buffer.from(`lockstep message\0${logId}\0${place}\0${digest(payload)}`)
}

const VERSION = 0x53
const KNOWN_MAX = 4096
const GARBAGE = Buffer.alloc(0)
