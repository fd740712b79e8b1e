import { ByteReader, ByteWriter, ClientId, Malformed, ReplicaId } from "@lockstep/core"

// Requests from clients to primary-backup replicas, and their replies. They travel over core NATS, so any of
// them may be lost.

/** A request from a client to a primary-backup replica. */
export type ClientRequest =
  /** Asks the primary of `term` to execute the envelope, which is a batch or a session opening. */
  | {
      readonly _tag: "Execute"
      readonly client: ClientId
      readonly term: number
      /**
       * Identifies this transmission among all that the client sends. The transport never delivers a copy
       * twice.
       */
      readonly copy: number
      readonly envelope: Uint8Array
    }
  /**
   * Like `Execute`, for a retry after an unknown outcome. An earlier refusal does not block it, and refusing
   * it does not settle the outcome.
   */
  | {
      readonly _tag: "ExecuteAgain"
      readonly client: ClientId
      readonly term: number
      readonly copy: number
      readonly envelope: Uint8Array
    }
  /** Asks for the result of a batch that an earlier primary may have executed. Never executes the batch. */
  | {
      readonly _tag: "LookUp"
      readonly client: ClientId
      readonly term: number
      readonly envelope: Uint8Array
    }
  /**
   * Asks the primary to refuse the batch for good if it has not started, because the caller's deadline is
   * near. Replicas of older releases ignore this request.
   */
  | {
      readonly _tag: "Withdraw"
      readonly client: ClientId
      readonly term: number
      readonly envelope: Uint8Array
    }
  /**
   * Runs a batch of queries. With `maxStalenessMs`, any replica may serve it if it is within that bound and
   * has committed position `atLeast`.
   */
  | {
      readonly _tag: "Read"
      readonly client: ClientId
      readonly term: number
      readonly maxStalenessMs: number | undefined
      readonly atLeast: number
      readonly envelope: Uint8Array
    }
  /** Asks for the current primary. */
  | { readonly _tag: "Locate"; readonly client: ClientId }

/**
 * A replica's reply to a client. `number` identifies the batch by the sequence number of its first command.
 */
export type Reply =
  /** The batch was executed, and its outcomes accompany this reply. */
  | {
      readonly _tag: "Answered"
      readonly term: number
      readonly session: number
      readonly number: number
      readonly count: number
      readonly position: number
    }
  /**
   * Redirects the client to the current term and primary. Sent for `Locate`, and if the replica is not the
   * primary of the requested term.
   */
  | {
      readonly _tag: "Elsewhere"
      readonly term: number
      readonly primary: ReplicaId | undefined
      /** The batch that this reply refers to. Undefined in a reply to `Locate`. */
      readonly number: number | undefined
      /** True if the batch was certainly not executed in the requested term, and never will be. */
      readonly untouched: boolean
      /** The copy that the replica received, if that copy was not executed and never will be. */
      readonly copy: number | undefined
    }
  /** The batch was not executed, and will not be. */
  | {
      readonly _tag: "Refused"
      readonly term: number
      readonly number: number
      readonly reason: "NotEnoughReplicas" | "Overloaded"
      readonly detail: string
    }
  /**
   * Reply to `LookUp`: the group has no record of the batch, and never will unless it is executed in this
   * term.
   */
  | { readonly _tag: "Unrecorded"; readonly term: number; readonly number: number }
  /** The backup cannot serve the query within its staleness bound. */
  | { readonly _tag: "Stale"; readonly term: number; readonly number: number }

export function encodeRequest(request: ClientRequest): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(REQUEST_TAGS.indexOf(request._tag))
  writer.string(request.client)
  if (request._tag === "Locate") return writer.take()
  writer.varint(request.term)
  if (request._tag === "Read") {
    writer.varint(request.maxStalenessMs === undefined ? 0 : Math.ceil(request.maxStalenessMs) + 1)
    writer.varint(request.atLeast)
  }
  if ("copy" in request) writer.varint(request.copy)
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
    reader.end()
    return { _tag, client }
  }
  const term = reader.varint()
  if (_tag === "LookUp" || _tag === "Withdraw")
    return { _tag, client, term, envelope: reader.raw(reader.remaining) }
  if (_tag !== "Read") {
    const copy = reader.varint()
    return { _tag, client, term, copy, envelope: reader.raw(reader.remaining) }
  }
  const bound = reader.varint()
  const atLeast = reader.varint()
  const maxStalenessMs = bound === 0 ? undefined : bound - 1
  return { _tag, client, term, maxStalenessMs, atLeast, envelope: reader.raw(reader.remaining) }
}

export function encodeReply(reply: Reply): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(REPLY_TAGS.indexOf(reply._tag))
  writer.varint(reply.term)
  writer.varint(reply.number === undefined ? 0 : reply.number + 1)
  switch (reply._tag) {
    case "Answered":
      writer.varint(reply.session)
      writer.varint(reply.count)
      writer.varint(reply.position)
      break
    case "Elsewhere":
      writer.string(reply.primary ?? "")
      writer.byte(reply.untouched ? 1 : 0)
      writer.varint(reply.copy === undefined ? 0 : reply.copy + 1)
      break
    case "Refused":
      writer.byte(reply.reason === "Overloaded" ? 1 : 0)
      writer.string(reply.detail)
      break
    case "Unrecorded":
    case "Stale":
      break
  }
  return writer.take()
}

/** Decodes a replica's reply. Throws {@link Malformed} if the bytes are invalid. */
export function decodeReply(bytes: Uint8Array): Reply {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported reply format version")
  const _tag = REPLY_TAGS[reader.byte()]
  const term = reader.varint()
  const named = reader.varint()
  const number = named - 1
  if (_tag === undefined) throw new Malformed("unknown reply type")
  if (_tag === "Elsewhere") {
    const name = reader.string()
    const untouched = reader.byte() === 1
    const next = reader.varint()
    const copy = next === 0 ? undefined : next - 1
    reader.end()
    const primary = name === "" ? undefined : parseReplicaId(name)
    return { _tag, term, number: named === 0 ? undefined : number, primary, untouched, copy }
  }
  if (named === 0) throw new Malformed("reply has no batch number")
  const reply = readRest(_tag, { term, number }, reader)
  reader.end()
  return reply
}

function readRest(
  _tag: Exclude<Reply["_tag"], "Elsewhere">,
  about: { readonly term: number; readonly number: number },
  reader: ByteReader,
): Reply {
  switch (_tag) {
    case "Answered":
      return { _tag, ...about, session: reader.varint(), count: reader.varint(), position: reader.varint() }
    case "Refused":
      return {
        _tag,
        ...about,
        reason: reader.byte() === 1 ? "Overloaded" : "NotEnoughReplicas",
        detail: reader.string(),
      }
    case "Unrecorded":
    case "Stale":
      return { _tag, ...about }
  }
}

function parseReplicaId(name: string): ReplicaId {
  try {
    return ReplicaId(name)
  } catch {
    throw new Malformed("invalid replica id")
  }
}

const VERSION = 0x51
const REQUEST_TAGS = ["Execute", "LookUp", "Read", "Locate", "ExecuteAgain", "Withdraw"] as const
const REPLY_TAGS = ["Answered", "Elsewhere", "Refused", "Unrecorded", "Stale"] as const
const writer = new ByteWriter(4096)
