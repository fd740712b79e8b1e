import type { GroupName } from "@lockstep/core"
import { type Codec, struct, varint } from "@lockstep/core/codec"
import { groupCodec } from "./address.ts"
import type { Backlog } from "./backlog.ts"
import { type Message, messageCodec, sizeOfMessage } from "./message.ts"
import type { RowStore, RowTable } from "./row-store.ts"

/** A message that joins no channel yet, because a split may change its sender's or its receiver's partition. */
export interface HeldMessage {
  /** Held messages are sent in the order of their numbers. */
  readonly number: number
  readonly group: GroupName
  readonly message: Message
}

export const heldMessageCodec: Codec<HeldMessage> = struct({
  number: varint,
  group: groupCodec,
  message: messageCodec,
})

/** Creates the table of held messages. They count towards their senders' backlog, like those in a channel. */
export function heldMessagesIn(store: RowStore, backlog: Backlog): RowTable<number, HeldMessage> {
  const count = ({ message }: HeldMessage, sign: number): void =>
    backlog.count("stuck", message.senderType, sizeOfMessage(message), sign)
  return store.numbered("h", heldMessageCodec, {
    added: (held) => count(held, 1),
    removed: (held) => count(held, -1),
  })
}
