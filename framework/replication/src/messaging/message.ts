import type { ReceivedMessage } from "@lockstep/actor"
import { Malformed } from "@lockstep/core"
import type { Codec } from "../wire/codec.ts"

/** A call from one actor to another. */
export interface Message extends Pick<ReceivedMessage, "kind" | "missed"> {
  readonly senderType: string
  readonly senderKey: string
  readonly type: string
  readonly key: string
  readonly member: string
  /** The argument array in canonical encoding. */
  readonly args: Uint8Array
  /** The traceparent of the call that began the chain of messages. Empty if that call had none. */
  readonly trace: string
  /** The number of messages before this one in its chain, since the last call or long delay. */
  readonly hops: number
}

/** Returns the size with which a message counts towards a backlog: at least its encoded size. */
export function sizeOfMessage(message: Message): number {
  const { senderType, senderKey, type, key, member, args, trace } = message
  const names = senderType.length + type.length + member.length + trace.length
  return FIXED_BYTES_MAX + names + Buffer.byteLength(senderKey) + Buffer.byteLength(key) + args.length
}

const FIXED_BYTES_MAX = 32

const KINDS: ReadonlyArray<Message["kind"]> = ["message", "timer", "recurring"]

/** Written by hand, because every message passes through it. Decoded arguments are a view of the input. */
export const messageCodec: Codec<Message> = {
  write(to, message) {
    to.byte(KINDS.indexOf(message.kind))
    to.string(message.senderType)
    to.string(message.senderKey)
    to.string(message.type)
    to.string(message.key)
    to.string(message.member)
    to.bytes(message.args)
    to.string(message.trace)
    to.varint(message.hops)
    to.varint(message.missed)
  },
  read(from) {
    const kind = KINDS[from.byte()]
    if (kind === undefined) throw new Malformed("a message has an unknown kind")
    return {
      kind,
      senderType: from.string(),
      senderKey: from.string(),
      type: from.string(),
      key: from.string(),
      member: from.string(),
      args: from.bytes(),
      trace: from.string(),
      hops: from.varint(),
      missed: from.varint(),
    }
  },
}
