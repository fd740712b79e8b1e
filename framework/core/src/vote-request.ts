import { ByteReader, ByteWriter, Malformed, unlessMalformed } from "./bytes.ts"
import { ClientId, SessionId } from "./ids.ts"

/**
 * A client's request that a replica resend its vote (its reply to a batch of commands). The client sends the
 * request if the vote was lost, or if the commands' outcomes in the vote were missing or wrong. The replica
 * does not execute the batch again.
 */
export interface VoteRequest {
  readonly client: ClientId
  readonly session: SessionId
  readonly number: number
  /**
   * The content to resend. `"bytes"` asks for the vote and the encoded outcomes. `"vote"` asks for the vote,
   * and lets the replica omit the outcomes if they are large.
   */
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

/**
 * Decodes a client's request that a replica resend its vote. Throws {@link Malformed} if the bytes are
 * invalid.
 */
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
 * Returns the id of the client that sent a request to a replica, or undefined if the request is malformed.
 * Signature verification uses this id to determine who must have signed the request.
 *
 * The function supports two layouts. A vote request starts with a version byte and the client id. Every other
 * request must start with a version byte, a kind byte and the client id.
 */
export function clientIdOfRequest(bytes: Uint8Array): ClientId | undefined {
  return unlessMalformed(() => {
    const reader = new ByteReader(bytes)
    const version = reader.byte()
    if (version !== VERSION && version !== VOTE_ONLY) reader.byte()
    return reader.name(ClientId)
  })
}

const VERSION = 0x41
/** First byte of a request that asks a replica to resend its vote without large outcome bytes. */
const VOTE_ONLY = 0x42
const writer = new ByteWriter(128)
