import { type KeyObject, sign, verify } from "node:crypto"
import { clientIdOfRequest } from "./vote-request.ts"
import { asBuffer } from "./bytes.ts"
import { type CredentialIdentity, verifyCredential, SIGNATURE_BYTES } from "./credential.ts"
import { digest } from "./digest.ts"
import type { ReplicaId } from "./ids.ts"
import { OPERATOR_SOURCE } from "./roster.ts"

// In a signed group, every entry and every request to a replica has this layout: "S", credential length,
// credential, signature, payload. The signature covers the log's id, the destination, and the payload, which
// includes the client, session and command number.

/** Signs the entries and requests that one credential holder sends to one partition. */
export class MessageSigner {
  readonly #logId: string
  readonly #secret: KeyObject
  readonly #head: Buffer

  constructor(logId: string, secret: KeyObject, credential: Buffer) {
    this.#logId = logId
    this.#secret = secret
    this.#head = Buffer.concat([Buffer.of(VERSION, credential.length), credential])
  }

  signEntry(source: string, payload: Uint8Array): Buffer {
    return this.#sign(source, payload)
  }

  signRequest(to: ReplicaId, payload: Uint8Array): Buffer {
    return this.#sign(`ask.${to}`, payload)
  }

  /** Signs a message for one NATS subject, such as a replica's packet to another partition. */
  signPacket(subject: string, payload: Uint8Array): Buffer {
    return this.#sign(subject, payload)
  }

  #sign(destination: string, payload: Uint8Array): Buffer {
    return Buffer.concat([
      this.#head,
      sign(null, signedBytes(this.#logId, destination, payload), this.#secret),
      payload,
    ])
  }
}

/**
 * Verifies the signatures of log entries and of requests to replicas. If the claimed sender signed the
 * message, verification returns the payload. Otherwise it returns empty bytes, which every protocol rejects
 * as malformed. The result depends only on the message, so it is the same on all replicas and on every replay
 * of the log.
 */
export class MessageVerifier {
  readonly #logId: string
  readonly #authority: string
  /**
   * Cache of verified credentials. Invalid credentials are not cached, so that an attacker cannot fill the
   * cache with them.
   */
  readonly #known = new Map<string, CredentialIdentity>()

  constructor(log: { readonly logId: string; readonly authority: string }) {
    this.#logId = log.logId
    this.#authority = log.authority
  }

  verifyEntry(source: string, bytes: Uint8Array): Uint8Array {
    return this.#verify(source, asBuffer(bytes), () => source)
  }

  verifyRequest(to: ReplicaId, bytes: Uint8Array): Uint8Array {
    return this.#verify(
      `ask.${to}`,
      asBuffer(bytes),
      (payload) => `client.${clientIdOfRequest(payload) ?? ""}`,
    )
  }

  verifyPacket(subject: string, replica: ReplicaId, bytes: Uint8Array): Uint8Array {
    return this.#verify(subject, asBuffer(bytes), () => `replica.${replica}`)
  }

  /** Verifies a message that `signPacket` has signed. `sourceOf` returns the source that must have signed it. */
  verifyMessage(subject: string, bytes: Uint8Array, sourceOf: (payload: Buffer) => string): Uint8Array {
    return this.#verify(subject, asBuffer(bytes), sourceOf)
  }

  #verify(destination: string, bytes: Buffer, sourceOf: (payload: Buffer) => string): Uint8Array {
    const start = 2 + (bytes[1] ?? 0)
    const end = start + SIGNATURE_BYTES
    if (bytes[0] !== VERSION || bytes.length <= end) return REJECTED
    const [identity, payload] = [this.#identify(bytes.subarray(2, start)), bytes.subarray(end)]
    if (identity === undefined || identity.holder !== requiredSignerForEntrySource(sourceOf(payload)))
      return REJECTED
    const signature = bytes.subarray(start, end)
    return verify(null, signedBytes(this.#logId, destination, payload), identity.key, signature)
      ? payload
      : REJECTED
  }

  #identify(credential: Buffer): CredentialIdentity | undefined {
    const text = credential.toString("latin1")
    const identity = this.#known.get(text) ?? verifyCredential(credential, this.#authority)
    if (this.#known.size >= KNOWN_MAX) this.#known.clear()
    if (identity !== undefined) this.#known.set(text, identity)
    return identity
  }
}

/**
 * Extracts the caller name from a client id of the form `<caller>--<suffix>`, as used in signed groups.
 * Returns undefined for other ids.
 */
export function callerNameOfClientId(client: string): string | undefined {
  const end = client.lastIndexOf("--")
  return end > 0 ? client.slice(0, end) : undefined
}

/** The caller name under which the operator imports and edits. No name in a manifest starts with `_`. */
export const OPERATOR_CALLER = "_operator"

export function isOperatorClient(client: string): boolean {
  return client[0] === "_" && callerNameOfClientId(client) === OPERATOR_CALLER
}

/**
 * Returns the name of the credential holder who must have signed a log entry from `source`. For example, the
 * source `replica.r0` requires the holder `replica-r0`. Returns undefined if no holder may write with this
 * source.
 */
function requiredSignerForEntrySource(source: string): string | undefined {
  if (source === OPERATOR_SOURCE) return OPERATOR_SOURCE
  if (source.startsWith("replica.")) return source.replace(".", "-")
  const caller = source.startsWith("client.")
    ? callerNameOfClientId(source.slice("client.".length))
    : undefined
  return caller === OPERATOR_CALLER ? OPERATOR_SOURCE : caller && `caller-${caller}`
}

function signedBytes(logId: string, destination: string, payload: Uint8Array): Buffer {
  return Buffer.from(`lockstep message\0${logId}\0${destination}\0${digest(payload)}`)
}

const VERSION = 0x53
const KNOWN_MAX = 4096
const REJECTED = Buffer.alloc(0)
