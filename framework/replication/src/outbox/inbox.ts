import type { ReceivedMessage } from "@lockstep/actor"
import type { GroupName } from "@lockstep/core"
import { type Codec, struct, text, varint, list, replica, type CodecValue } from "@lockstep/core/codec"
import { groupCodec } from "./address.ts"
import { type Message, messageCodec, type StepAddress } from "./message.ts"
import { visiblePartOf } from "./stable-id.ts"

/** A message that has reached its receiver's partition, and waits to be executed. */
export interface Delivery {
  /** Deliveries execute in the order of their numbers. */
  readonly number: number
  /** The handler's `context.id`, which a stable id may precede. */
  readonly id: string
  readonly senderGroup: GroupName
  /** The number of the local timer whose firing this is, or 0. */
  readonly timer: number
  readonly message: Message
}

/** A message that its receiver has refused, or whose handler has thrown. It stays until an operator acts. */
export interface DeadLetter {
  readonly delivery: Delivery
  readonly failedAtMs: number
  /** The error's code, or the reason of the refusal. */
  readonly code: string
  readonly detail: string
}

/** The processes that have begun a waiting message's handler as primaries, and are not known to have survived it. */
export const attemptsCodec = list(struct({ replica, incarnation: text }))
export type RecordedAttempts = CodecValue<typeof attemptsCodec>

/** Returns what the handler's context shows of a delivery. */
export function receivedMessageOf(delivery: Delivery): ReceivedMessage {
  const [id, { senderGroup, message }] = [visiblePartOf(delivery), delivery]
  const { senderType: type, senderKey: key, kind, missed } = message
  const isCall = kind !== "reply" && kind !== "cancel" // a mode without workflows refuses those as unknown methods
  return { id, sender: { group: senderGroup, type, key }, kind: isCall ? kind : "message", missed }
}

/** Returns the step that has sent a request or a cancel message. */
export function senderStepOf({ senderGroup: group, message }: Delivery): StepAddress | undefined {
  const { kind, step, senderType: type, senderKey: key } = message
  return step === undefined || kind === "reply" ? undefined : { group, type, key, ...step }
}

/** Returns a row that retains no other memory. Arguments may be a view of a log entry, or of a shared buffer. */
export function withOwnArguments<Row extends Pick<Delivery, "message">>(row: Row): Row {
  return { ...row, message: { ...row.message, args: new Uint8Array(row.message.args) } }
}

export const deliveryCodec: Codec<Delivery> = struct({
  number: varint,
  id: text,
  senderGroup: groupCodec,
  timer: varint,
  message: messageCodec,
})

export const deadLetterCodec: Codec<DeadLetter> = struct({
  delivery: deliveryCodec,
  failedAtMs: varint,
  code: text,
  detail: text,
})
