import { ByteReader, ByteWriter, Malformed } from "./bytes.ts"
import { ClientId, SessionId } from "./ids.ts"

/**
 * A client's request that a replica resend its vote on a batch, because the vote was lost or the outcome
 * bytes were missing or wrong. The batch is not executed again.
 */
export interface VoteRequest {
  readonly client: ClientId
  readonly session: SessionId
  readonly number: number
  /** `"bytes"` requests the outcomes too. With `"vote"`, the replica omits large outcomes. */
  readonly wants: "bytes" | "vote"
}

export function encodeVoteRequest(request: VoteRequest): Buffer {
  writer.reset()
  writer.byte(request.wants === "bytes" ? VERSION : VOTE_ONLY)
  writer.string(request.client)
  writer.varint(request.session)
  writer.varint(request.number)
  return writer.take()
}

/** Throws {@link Malformed}. */
export function decodeVoteRequest(bytes: Uint8Array): VoteRequest {
  const reader = new ByteReader(bytes)
  const version = reader.byte()
  if (version !== VERSION && version !== VOTE_ONLY) throw new Malformed("unsupported vote request version")
  const request: VoteRequest = {
    client: reader.name(ClientId),
    session: SessionId(reader.varint()),
    number: reader.varint(),
    wants: version === VERSION ? "bytes" : "vote",
  }
  reader.end()
  return request
}

/**
 * Returns the client id in a request to a replica, or undefined if the request is malformed. To be signable,
 * requests of other modes must start with a version byte, a kind byte and the client id.
 */
export function requestingClientOf(bytes: Uint8Array): ClientId | undefined {
  try {
    const reader = new ByteReader(bytes)
    const version = reader.byte()
    if (version !== VERSION && version !== VOTE_ONLY) reader.byte()
    return reader.name(ClientId)
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}

const VERSION = 0x41
/** Version byte of a vote-only request. Replicas of earlier releases ignore it. */
const VOTE_ONLY = 0x42
const writer = new ByteWriter(128)
