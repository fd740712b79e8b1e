import { ByteReader, ByteWriter, ClientId, digest, Malformed, ReplicaId, SessionId } from "@lockstep/core"
import { CausalHistory } from "./causal-history.ts"
import type { IncarnationId } from "./message.ts"

// Requests from clients to multi-master replicas, and their replies. They travel over core NATS, so any of
// them may be lost.

/**
 * A request to execute a batch at most once. Only the incarnation named by `replica` and `run` may execute
 * it. Any other recipient only reports whether the batch was executed.
 */
export interface ExecuteRequest {
  readonly _tag: "Execute"
  readonly client: ClientId
  readonly replica: ReplicaId
  readonly run: IncarnationId
  /**
   * Identifies this transmission among all that the client sends. The transport never delivers a copy twice.
   */
  readonly copy: number
  /** The writes that the client has observed. The replica waits until it has applied them. */
  readonly seen: CausalHistory
  readonly envelope: Uint8Array
}

export type ClientRequest =
  | ExecuteRequest
  /** Requests a `Here` reply from each replica that is ready to serve. */
  | { readonly _tag: "Locate"; readonly client: ClientId; readonly requestId: number }

/**
 * A replica's reply to a client. `number` identifies the batch by the sequence number of its first command.
 */
export type Reply =
  /**
   * The batch was executed, and its outcomes accompany this reply. `seen` is the replica's persisted history
   * at that time.
   */
  | {
      readonly _tag: "Answered"
      readonly run: IncarnationId
      readonly number: number
      readonly seen: CausalHistory
    }
  /**
   * The replica has no record of the batch and will not execute this copy. With `isFinal`, no replica has a
   * record or will get one unless the batch is sent as new. The batch may still have started and had external
   * side effects.
   */
  | {
      readonly _tag: "Unrecorded"
      readonly run: IncarnationId
      readonly number: number
      readonly copy: number
      readonly isFinal: boolean
    }
  /** This incarnation has executed no copy of the batch, and never will. */
  | {
      readonly _tag: "Refused"
      readonly run: IncarnationId
      readonly number: number
      readonly detail: string
    }
  /**
   * Like `Refused`: the replica timed out waiting for writes that the client has observed. Those writes may
   * be lost on every replica.
   */
  | { readonly _tag: "Behind"; readonly run: IncarnationId; readonly number: number }
  /** The replica cannot serve now. It has not executed the batch, and will execute no copy up to `copy`. */
  | {
      readonly _tag: "Unavailable"
      readonly run: IncarnationId
      readonly number: number
      readonly copy: number
    }
  /**
   * Reply to `Locate`. `durable` is the replica's persisted history, and `server` is the NATS server that it
   * is connected to.
   */
  | {
      readonly _tag: "Here"
      readonly run: IncarnationId
      readonly requestId: number
      readonly server: string
      readonly durable: CausalHistory
    }

export function encodeRequest(request: ClientRequest): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(REQUEST_TAGS.indexOf(request._tag))
  writer.string(request.client)
  if (request._tag === "Locate") {
    writer.varint(request.requestId)
    return writer.take()
  }
  writer.string(request.replica)
  writer.string(request.run)
  writer.varint(request.copy)
  request.seen.encode(writer)
  writer.raw(request.envelope)
  return writer.take()
}

/** Decodes a client request. Throws {@link Malformed} if the bytes are invalid. */
export function decodeRequest(bytes: Uint8Array): ClientRequest {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported request format version")
  const _tag = REQUEST_TAGS[reader.byte()]
  const client = reader.name(ClientId)
  if (_tag === undefined) throw new Malformed("unknown request type")
  if (_tag === "Locate") {
    const question = reader.varint()
    reader.end()
    return { _tag, client, requestId: question }
  }
  const question = {
    replica: reader.name(ReplicaId),
    run: reader.string(),
    copy: reader.varint(),
    seen: CausalHistory.decode(reader),
    envelope: reader.raw(reader.remaining),
  }
  return { _tag, client, ...question }
}

export function encodeReply(reply: Reply): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(REPLY_TAGS.indexOf(reply._tag))
  writer.string(reply.run)
  if (reply._tag === "Here") {
    writer.varint(reply.requestId)
    writer.string(reply.server)
    reply.durable.encode(writer)
    return writer.take()
  }
  writer.varint(reply.number)
  if (reply._tag === "Answered") reply.seen.encode(writer)
  else if (reply._tag === "Unrecorded") {
    writer.varint(reply.copy)
    writer.byte(reply.isFinal ? 1 : 0)
  } else if (reply._tag === "Refused") writer.string(reply.detail)
  else if (reply._tag === "Unavailable") writer.varint(reply.copy)
  return writer.take()
}

/** Decodes a replica's reply. Throws {@link Malformed} if the bytes are invalid. */
export function decodeReply(bytes: Uint8Array): Reply {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported reply format version")
  const _tag = REPLY_TAGS[reader.byte()]
  if (_tag === undefined) throw new Malformed("unknown reply type")
  const reply = readReply(_tag, reader.string(), reader)
  reader.end()
  return reply
}

function readReply(_tag: Reply["_tag"], run: IncarnationId, reader: ByteReader): Reply {
  switch (_tag) {
    case "Here":
      return {
        _tag,
        run,
        requestId: reader.varint(),
        server: reader.string(),
        durable: CausalHistory.decode(reader),
      }
    case "Answered":
      return { _tag, run, number: reader.varint(), seen: CausalHistory.decode(reader) }
    case "Unrecorded":
      return { _tag, run, number: reader.varint(), copy: reader.varint(), isFinal: reader.flag() }
    case "Unavailable":
      return { _tag, run, number: reader.varint(), copy: reader.varint() }
    case "Behind":
      return { _tag, run, number: reader.varint() }
    case "Refused":
      return { _tag, run, number: reader.varint(), detail: reader.string() }
  }
}

/**
 * Derives a session id by hashing the client id and `number`, so that opening a session needs no round trip.
 * A collision is about as unlikely as a memory fault.
 */
export function deriveSessionId(client: string, number: number): SessionId {
  return SessionId(Number.parseInt(digest(`${client}/${number}`).slice(0, 13), 16)) // 52 bits
}

const VERSION = 0x57
const REQUEST_TAGS = ["Execute", "Locate"] as const
const REPLY_TAGS = ["Answered", "Unrecorded", "Refused", "Here", "Behind", "Unavailable"] as const
const writer = new ByteWriter(4096)
