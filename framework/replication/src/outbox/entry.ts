import { ByteReader, encodeModeSpecificEntry, type Envelope, Malformed } from "@lockstep/core"
import { bytes, type CodecValue, flag, list, text, union, varint } from "@lockstep/core/codec"
import { WireFormatByte } from "../wire/formats.ts"
import { addressCodec } from "./address.ts"
import { positionCodec } from "./batch.ts"
import { limitsCodec, linkCodec } from "./settings.ts"
import { effectReportCodec } from "./open-effect.ts"

const changeCodec = union(WireFormatByte.MessagingChange, {
  /** Replaces the list of linked groups. */
  Link: { links: list(linkCodec) },
  Limits: { limits: limitsCodec },
  Pause: { isPaused: flag },
  /** Moves a channel's cursor to the number and hash of `to`, if it is at `expected`. It keeps its timestamp. */
  Reset: { from: addressCodec, expected: positionCodec, to: positionCodec },
  /** Executes dead letters again, in this order. */
  Retry: { letters: list(varint) },
  Drop: { letters: list(varint) },
  /** Lets the partition accept the requests of workflows. Earlier releases cannot read this, or a request. */
  EnableWorkflows: {},
  /** Ends a run without its compensations. */
  Terminate: { token: text },
})

/** A change that an operator makes to one partition's outbox. */
export type OutboxChange = CodecValue<typeof changeCodec>

const entryCodec = union(WireFormatByte.MessagingEntry, {
  /** A voter has received enough equal copies of these encoded batches. */
  Inbound: { from: addressCodec, batches: list(bytes) },
  /** A voter has learnt that the receiver has committed all batches up to this number. */
  Ack: { to: addressCodec, number: varint },
  /** Has no content. It advances the log's time, and lets due work run. */
  Tick: {},
  /** Takes effect only if `revision` is one more than that of the outbox, so it never takes effect twice. */
  Change: { revision: varint, id: text, change: changeCodec },
  /** A voter's statements about the outside effects that it runs. */
  Results: { reports: list(effectReportCodec) },
})

/** An input to a partition's outbox. The log's record of its writer says which voter or operator it is from. */
export type MessagingEntry = CodecValue<typeof entryCodec>

const MESSAGING_KIND = 10

export function encodeMessagingEntry(entry: MessagingEntry): Buffer {
  return encodeModeSpecificEntry(MESSAGING_KIND, (writer) => entryCodec.write(writer, entry))
}

/** Whether an envelope claims to hold a messaging entry. */
export function isMessagingEnvelope(envelope: Envelope | undefined): boolean {
  return envelope?._tag === "ModeSpecificEntry" && envelope.kind === MESSAGING_KIND
}

/** Returns undefined for any other envelope, and for a malformed entry. */
export function decodeMessagingEntry(envelope: Envelope | undefined): MessagingEntry | undefined {
  if (envelope?._tag !== "ModeSpecificEntry" || envelope.kind !== MESSAGING_KIND) return undefined
  try {
    const reader = new ByteReader(envelope.body)
    const entry = entryCodec.read(reader)
    reader.end()
    return entry
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}
