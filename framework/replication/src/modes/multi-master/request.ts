import { ByteReader, ByteWriter, ClientId, digest, Malformed, ReplicaId, SessionId } from "@lockstep/core"
import { History } from "./history.ts"
import type { Run } from "./message.ts"

// What clients ask replicas that all take writes, and what those answer. Over core NATS: anything may be lost.

/** Execute this batch, if you are this replica in this run, and have not yet. It was sent to nobody else for that: whoever is another one says whether it was executed. */
export interface BatchQuestion {
  readonly _tag: "Execute"
  readonly client: ClientId
  readonly replica: ReplicaId
  readonly run: Run
  /** Of all that the client sends to be executed, this one. Nothing carries a copy twice. */
  readonly copy: number
  /** What the client has seen: whoever has not is to wait until it has. */
  readonly seen: History
  readonly envelope: Uint8Array
}

export type Question =
  | BatchQuestion
  /** Who is there? */
  | { readonly _tag: "Locate"; readonly client: ClientId; readonly question: number }

/** What a replica answers. `number` is that of the batch's first command. */
export type Reply =
  /** The outcomes travel beside it. `seen`: what this replica has seen by then. */
  | { readonly _tag: "Answered"; readonly run: Run; readonly number: number; readonly seen: History }
  /** It has no record of the batch, and will not execute this copy. `isFinal`: nobody has, or will, unless it is sent anew. But it may have been begun, and have used the outside world. */
  | {
      readonly _tag: "Unrecorded"
      readonly run: Run
      readonly number: number
      readonly copy: number
      readonly isFinal: boolean
    }
  /** No copy of the batch was executed in this run, and none will be. */
  | { readonly _tag: "Refused"; readonly run: Run; readonly number: number; readonly detail: string }
  /** Likewise: it lacks something that the client has seen, and has waited for that. Perhaps nobody has it any more. */
  | { readonly _tag: "Behind"; readonly run: Run; readonly number: number }
  /** It cannot serve now. It has not executed the batch, and will execute no copy up to this one. */
  | { readonly _tag: "Unavailable"; readonly run: Run; readonly number: number; readonly copy: number }
  /** `durable`: what it has on its disk. `server`: the one that it is connected to. */
  | {
      readonly _tag: "Here"
      readonly run: Run
      readonly question: number
      readonly server: string
      readonly durable: History
    }

export function encodeQuestion(question: Question): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(QUESTIONS.indexOf(question._tag))
  writer.string(question.client)
  if (question._tag === "Locate") {
    writer.varint(question.question)
    return writer.take()
  }
  writer.string(question.replica)
  writer.string(question.run)
  writer.varint(question.copy)
  question.seen.encode(writer)
  writer.raw(question.envelope)
  return writer.take()
}

/** Throws {@link Malformed}. */
export function decodeQuestion(bytes: Uint8Array): Question {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("not a question of this version")
  const _tag = QUESTIONS[reader.byte()]
  const client = reader.name(ClientId)
  if (_tag === undefined) throw new Malformed("no such question")
  if (_tag === "Locate") {
    const question = reader.varint()
    reader.end()
    return { _tag, client, question }
  }
  const question = {
    replica: reader.name(ReplicaId),
    run: reader.string(),
    copy: reader.varint(),
    seen: History.decode(reader),
    envelope: reader.raw(reader.remaining),
  }
  return { _tag, client, ...question }
}

export function encodeReply(reply: Reply): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(REPLIES.indexOf(reply._tag))
  writer.string(reply.run)
  if (reply._tag === "Here") {
    writer.varint(reply.question)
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

/** Throws {@link Malformed}. */
export function decodeReply(bytes: Uint8Array): Reply {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("not a reply of this version")
  const _tag = REPLIES[reader.byte()]
  if (_tag === undefined) throw new Malformed("no such reply")
  const reply = readReply(_tag, reader.string(), reader)
  reader.end()
  return reply
}

function readReply(_tag: Reply["_tag"], run: Run, reader: ByteReader): Reply {
  switch (_tag) {
    case "Here":
      return {
        _tag,
        run,
        question: reader.varint(),
        server: reader.string(),
        durable: History.decode(reader),
      }
    case "Answered":
      return { _tag, run, number: reader.varint(), seen: History.decode(reader) }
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

/** The session of a client that names it like this: nobody has to open it. Two have the same with the chance of a broken memory. */
export function sessionNamed(client: string, number: number): SessionId {
  return SessionId(Number.parseInt(digest(`${client}/${number}`).slice(0, 13), 16)) // 52 bits
}

const VERSION = 0x57
const QUESTIONS = ["Execute", "Locate"] as const
const REPLIES = ["Answered", "Unrecorded", "Refused", "Here", "Behind", "Unavailable"] as const
const writer = new ByteWriter(4096)
