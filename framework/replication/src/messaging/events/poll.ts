import { unlessMalformed } from "@lockstep/core"
import {
  bytes,
  client,
  type Codec,
  type CodecValue,
  decode,
  encode,
  flag,
  list,
  pair,
  struct,
  text,
  union,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { positionCodec } from "../../outbox/batch.ts"

/** `client` must stay the first field: a signed group requires the signature of the caller that it names. */
const sender = { client, subscription: varint, logId: text, type: text }
const request = { ...sender, number: varint }
const mark = struct({ number: varint, unread: varint, timeUs: varint, hash: text })

const questionCodec = union(WireFormatByte.EventPoll, {
  /** Asks for a `Position` at once, like the poll of this name. */
  Locate: { number: varint },
  /** Waits for one actor's `Events` after a mark. The client knows that there are none up to batch `quiet`. */
  Read: { key: text, after: mark, quiet: varint },
  /** Waits until a run has `Stopped`. */
  AwaitRun: { key: text, token: text },
})

/** One of the long polls that share a watch. A replica answers it once. */
export type WatchQuestion = CodecValue<typeof questionCodec>

const keyEvent = struct({ mark, event: bytes, trace: text })

/** An event of a watched actor, with the place after it. */
export type KeyEvent = CodecValue<typeof keyEvent>

const answerCodec = union(WireFormatByte.EventReply, {
  Position: { position: positionCodec },
  /** The next events, without a gap. There is at least one. */
  Events: { events: list(keyEvent) },
  Expired: {},
  Diverged: {},
  Forbidden: { detail: text },
  UnknownClass: {},
  /** The run has ended or is suspended, or the replica cannot wait for it. */
  Stopped: {},
})

export type WatchAnswer = CodecValue<typeof answerCodec>

const pollCodec = union(WireFormatByte.EventPoll, {
  /** Asks for the position of batch `number`, or the nearest one that the channel has. */
  Locate: request,
  /** Also asks for the batches after it. The replica waits a while for one. */
  Read: request,
  /** Changes the open questions of a watch, and allows one reply. `sequence` counts from 0, which opens the watch. */
  Watch: { ...sender, sequence: varint, asked: list(pair(varint, questionCodec)), withdrawn: list(varint) },
})

type CountedPoll = CodecValue<typeof pollCodec> & {
  /** The number of partitions that the client knows. It is sent only after a split. */
  readonly partitions?: number | undefined
}

const countedPollCodec: Codec<CountedPoll> = {
  write(to, poll) {
    pollCodec.write(to, poll)
    if (poll.partitions !== undefined) to.varint(poll.partitions)
  },
  read(from) {
    const poll = pollCodec.read(from)
    return from.remaining === 0 ? poll : { ...poll, partitions: from.varint() }
  },
}

/** A subscriber's request to one replica. It replaces the subscription's earlier request. */
export type EventPoll = Exclude<CountedPoll, WatchPoll>
export type WatchPoll = Extract<CountedPoll, { readonly _tag: "Watch" }>

/** `epoch` tells the subscriber to look for a new roster. */
const addressed = { subscription: varint, partition: varint, epoch: varint }

const replyCodec = union(WireFormatByte.EventReply, {
  /**
   * `position` is that of batch `asked`. It is higher if the batches after `asked` have been trimmed, and lower if
   * the replica does not have that batch yet. In both cases there are no `batches`.
   */
  Batches: { ...addressed, asked: varint, position: positionCodec, batches: list(bytes) },
  Forbidden: { ...addressed, detail: text },
  /** The replica hosts no class of this name with `messaging: true`. */
  UnknownClass: addressed,
  /**
   * The reply number `sequence` of a watch, after `polls` polls. The `Read` questions of those polls that are still
   * open have no event up to batch `quiet`.
   */
  Answers: {
    ...addressed,
    sequence: varint,
    polls: varint,
    quiet: varint,
    answers: list(pair(varint, answerCodec)),
  },
  /** The replica has forgotten the watch, or has no room for it. */
  Closed: { ...addressed, isFull: flag },
  /** The partition has split, and the poll states a lower number of partitions than this, or none. */
  Moved: { ...addressed, partitions: varint, tags: flag },
})

/** A replica's answer to a poll. It states facts, from which the subscriber draws the conclusions. */
export type EventReply = CodecValue<typeof replyCodec>

/** The longest time that a replica waits for a batch before it answers without one. */
export const POLL_HOLD_MS = 2000

/** A replica forgets a poll or a watch after this time without a new poll. A live client has sent one by then. */
export const FORGET_MS = 3 * POLL_HOLD_MS

export function encodeEventPoll(poll: EventPoll | WatchPoll): Buffer {
  return encode(countedPollCodec, poll)
}

/** Returns undefined if the bytes are malformed. */
export function decodeEventPoll(encoded: Uint8Array): EventPoll | WatchPoll | undefined {
  return unlessMalformed(() => decode(countedPollCodec, encoded))
}

export function encodeEventReply(reply: EventReply): Buffer {
  return encode(replyCodec, reply)
}

/** Returns undefined if the bytes are malformed. */
export function decodeEventReply(encoded: Uint8Array): EventReply | undefined {
  return unlessMalformed(() => decode(replyCodec, encoded))
}
