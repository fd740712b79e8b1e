import { ByteReader, ByteWriter, Malformed } from "./bytes.ts"
import { ClientId, SessionId } from "./ids.ts"

/**
 * A client asks a replica to repeat its vote on a batch: because the vote was lost, or because the replica that should
 * have sent the bytes did not, or sent wrong ones. Nothing is executed again.
 */
export interface Ask {
  readonly client: ClientId
  readonly session: SessionId
  readonly number: number
  /** `"vote"`: outcomes that are long are not sent with it. */
  readonly wants: "bytes" | "vote"
}

export function encodeAsk(ask: Ask): Buffer {
  writer.reset()
  writer.byte(ask.wants === "bytes" ? VERSION : VOTE_ONLY)
  writer.string(ask.client)
  writer.varint(ask.session)
  writer.varint(ask.number)
  return writer.take()
}

/** Throws {@link Malformed}. */
export function decodeAsk(bytes: Uint8Array): Ask {
  const reader = new ByteReader(bytes)
  const version = reader.byte()
  if (version !== VERSION && version !== VOTE_ONLY) throw new Malformed("not a question of this version")
  const ask: Ask = {
    client: reader.name(ClientId),
    session: SessionId(reader.varint()),
    number: reader.varint(),
    wants: version === VERSION ? "bytes" : "vote",
  }
  reader.end()
  return ask
}

/** The client whom a question names. Those of all other modes begin with a version, a kind and the client, and must do so to be signed. */
export function askerOf(bytes: Uint8Array): ClientId | undefined {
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
/** Replicas of earlier releases do not answer it. */
const VOTE_ONLY = 0x42
const writer = new ByteWriter(128)
