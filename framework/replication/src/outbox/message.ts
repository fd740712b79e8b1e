import { limitOutcome, type ReceivedMessage } from "@lockstep/actor"
import {
  type GroupName,
  Malformed,
  withErrorMark,
  withoutErrorMark,
  bareFormOf,
  bareOutcomeOf,
  ByteReader,
  hasWireTags,
  wireTagsIn,
  unlessMalformed,
} from "@lockstep/core"
import type { Codec } from "@lockstep/core/codec"

/** A call from one actor to another. */
export interface Message extends Pick<ReceivedMessage, "missed"> {
  /** A reply carries the outcome of a request in `args`. A cancel message withdraws the request for a child run. */
  readonly kind: ReceivedMessage["kind"] | "reply" | "cancel"
  /** The step of a workflow that a request, a reply or a cancel message belongs to. */
  readonly step?: Pick<StepAddress, "token" | "step"> | undefined
  readonly senderType: string
  readonly senderKey: string
  readonly type: string
  readonly key: string
  readonly member: string
  /** The argument array in canonical encoding. */
  readonly args: Uint8Array
  /** The trace context of the sender, as `splitTrace` reads it. Empty if it had none. */
  readonly trace: string
  /** The number of messages before this one in its chain, since the last call or long delay. */
  readonly hops: number
}

/** A step that waits for a reply, with the actor of its run. */
export interface StepAddress {
  readonly group: GroupName
  readonly type: string
  readonly key: string
  readonly token: string
  readonly step: number
}

export function isSameStep(a: StepAddress, b: StepAddress): boolean {
  return a.token === b.token && a.step === b.step && a.group === b.group
}

export function replyOf(
  { type, key, token, step }: StepAddress,
  { type: senderType, key: senderKey, member, trace }: Pick<Message, "type" | "key" | "member" | "trace">,
  outcome: Uint8Array,
): Message {
  const limited = new Uint8Array(limitOutcome(outcome)) // the executor reuses its buffer
  const args = withoutErrorMark(limited)
  return {
    kind: "reply",
    step: { token, step },
    senderType,
    senderKey,
    type,
    key,
    member,
    args,
    trace,
    hops: 0,
    missed: args === limited ? 0 : 1,
  }
}

/** The mark of an error travels in `missed`, which a group of an earlier version ignores in a reply. */
export function markedOutcomeOf({ args, missed }: Message): Uint8Array {
  return missed === 1 ? withErrorMark(args) : args
}

/** Whether only a reader of the wire form can decode a message. */
export function needsWireForm({ kind, args }: Message): boolean {
  return kind === "reply" ? hasWireTags(args) : wireTagsIn(new ByteReader(args)) !== "none"
}

export function bareMessageOf(message: Message): Message {
  const { kind, args } = message
  const bare = unlessMalformed(() => (kind === "reply" ? bareOutcomeOf(args) : bareFormOf(args))) ?? args
  return bare === args ? message : { ...message, args: bare }
}

/** Whether a message is so far down its chain that it may be part of a loop. */
export function isLooping({ hops, senderType, type }: Message): boolean {
  return hops >= (senderType === type ? 2 : 4)
}

/** Returns at least the encoded size of a message. */
export function sizeOfMessage(message: Message): number {
  const { senderType, senderKey, type, key, member, args, trace } = message
  const names =
    senderType.length + type.length + member.length + trace.length + (message.step ? STEP_BYTES_MAX : 0)
  return FIXED_BYTES_MAX + names + Buffer.byteLength(senderKey) + Buffer.byteLength(key) + args.length
}

const FIXED_BYTES_MAX = 32
const STEP_BYTES_MAX = 24

const KINDS: ReadonlyArray<Message["kind"]> = ["message", "timer", "recurring", "request", "reply", "cancel"]
const FIRST_KIND_WITH_STEP = 3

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
    if (message.step === undefined) return
    to.string(message.step.token)
    to.varint(message.step.step)
  },
  read(from) {
    const index = from.byte()
    const kind = KINDS[index]
    if (kind === undefined) throw new Malformed("a message has an unknown kind")
    const message = {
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
    if (index < FIRST_KIND_WITH_STEP) return message
    return { ...message, step: { token: from.string(), step: from.varint() } }
  },
}
