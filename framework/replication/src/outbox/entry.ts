import { defineEntries, entryKind, unlessMalformed } from "@lockstep/core"
import {
  bytes,
  type CodecValue,
  enumCodec,
  flag,
  list,
  text,
  union,
  varint,
  decode,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../wire/formats.ts"
import { addressCodec, groupCodec } from "./address.ts"
import { positionCodec } from "./batch.ts"
import { RUN_ACTIONS } from "./outbox-ports.ts"
import { limitsCodec, linkCodec } from "./settings.ts"
import { effectReportCodec } from "./open-effect.ts"

const changeCodec = union(WireFormatByte.MessagingChange, {
  /** Replaces the list of linked groups. */
  Link: { links: list(linkCodec) },
  Limits: { limits: limitsCodec },
  /** Resuming also ends all leases. */
  Pause: { isPaused: flag },
  /** Moves a channel's cursor to the number and hash of `to`, if it is at `expected`. It keeps its timestamp. */
  Reset: { from: addressCodec, expected: positionCodec, to: positionCodec },
  /** Executes dead letters again, in this order. */
  Retry: { letters: list(varint) },
  Drop: { letters: list(varint) },
  /**
   * Lets the partition accept the requests of workflows. Earlier versions of Lockstep cannot read this, or a
   * request.
   */
  EnableWorkflows: {},
  /** Ends a run without its compensations. */
  Terminate: { token: text },
  /** Applies the action to those of the runs whose state permits it. */
  Runs: { action: enumCodec(RUN_ACTIONS), tokens: list(text) },
  /** Pauses the channels for this long, whatever other owners do. A duration of 0 ends the owner's pause. */
  Lease: { owner: text, durationMs: varint },
  /** Lets these runs find out which of their calls to the group will get no reply. */
  Probe: { group: groupCodec, tokens: list(text) },
})

/** A change that an operator makes to one partition's outbox. */
export type OutboxChange = CodecValue<typeof changeCodec>

const ITEMS = {
  /** A voter has received enough equal copies of these encoded batches. */
  Inbound: { from: addressCodec, batches: list(bytes) },
  /** A voter has learnt that the receiver has committed all batches up to this number. */
  Ack: { to: addressCodec, number: varint },
  /** A voter's statements about the outside effects that it runs. */
  Results: { reports: list(effectReportCodec) },
}

const itemCodec = union(WireFormatByte.MessagingEntry, ITEMS)

/** One statement of a voter. It is an entry of its own, or part of a bundle. */
export type MessagingItem = CodecValue<typeof itemCodec>

const entryCodec = union(WireFormatByte.MessagingEntry, {
  Inbound: ITEMS.Inbound,
  Ack: ITEMS.Ack,
  /** Has no content. It advances the log's time, and lets due work run. */
  Tick: {},
  /** Takes effect only if `revision` is one more than that of the outbox, so it never takes effect twice. */
  Change: { revision: varint, id: text, change: changeCodec },
  Results: ITEMS.Results,
  /** Several items, for any channels. They take effect in order, in one step of the outbox. */
  Bundle: { items: list(itemCodec) },
})

/** An input to a partition's outbox. The log's record of its writer says which voter or operator it is from. */
export type MessagingEntry = CodecValue<typeof entryCodec>

export function itemsOf(entry: MessagingEntry | undefined): ReadonlyArray<MessagingItem> {
  if (entry === undefined || entry._tag === "Tick" || entry._tag === "Change") return []
  return entry._tag === "Bundle" ? entry.items : [entry]
}

/** Whether replicas of execution rules 3 find the entry malformed. Under those rules, every replica must. */
export function isNewInRules4(entry: MessagingEntry): boolean {
  if (entry._tag === "Bundle") return true
  if (entry._tag === "Change" && entry.change._tag === "Link")
    return entry.change.links.some(({ tags }) => tags)
  if (entry._tag === "Change") return ["Runs", "Lease", "Probe"].includes(entry.change._tag)
  return entry._tag === "Results" && entry.reports.some(({ kind }) => kind === "threw")
}

/**
 * The row of messaging entries. A malformed one has no `entry`, but is still a messaging entry, because it counts
 * towards checkpoints and as a call when builds switch. Its writer must be a current voter or an operator.
 */
export const MESSAGING_ENTRY = entryKind({
  kind: 10,
  writer: undefined,
  body: {
    read: (from) => {
      const rest = from.raw(from.remaining)
      return { entry: unlessMalformed(() => decode(entryCodec, rest)) }
    },
    write: (to, entry: MessagingEntry) => entryCodec.write(to, entry),
  },
})

const ENTRIES = defineEntries({ Messaging: MESSAGING_ENTRY })

export function encodeMessagingEntry(entry: MessagingEntry): Buffer {
  return ENTRIES.encode("Messaging", entry)
}

/** Returns undefined for any other payload, and for a malformed entry. */
export function decodeMessagingEntry(payload: Uint8Array): MessagingEntry | undefined {
  const envelope = unlessMalformed(() => ENTRIES.decode(payload))
  return envelope?._tag === "Messaging" ? envelope.entry : undefined
}
