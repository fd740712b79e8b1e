import {
  type Codec,
  type CodecValue,
  copiedBytes,
  list,
  pair,
  struct,
  text,
  varint,
} from "@lockstep/core/codec"
import { isEventBatchKey, parseEventBatchKey } from "./event-log.ts"
import { type HeldMessage, heldMessageCodec } from "./held-messages.ts"
import { type DeadLetter, deadLetterCodec, type Delivery, deliveryCodec } from "./inbox.ts"
import type { Message } from "./message.ts"
import { decodeRow } from "./row-store.ts"
import { type Run, runCodec } from "./runs.ts"
import { ownerActorOf, timerCodec } from "./timers.ts"

// All replicas must derive the same children from a parent, so the rules in this file are part of the stored format.

export const outboxHandoverCodec = struct({
  /** The rows that every child gets, as they were at the split. */
  rows: list(pair(text, copiedBytes)),
  /** The last number that a timer or a delivery had received. */
  lastNumber: varint,
  /** The batches of events that were kept: those after `trimmed`, up to `last`. */
  events: list(struct({ type: text, trimmed: varint, last: varint })),
})

/** The outbox state that a partition's children inherit, besides the rows of their own actors. */
export type OutboxHandover = CodecValue<typeof outboxHandoverCodec>

/** The tables of `OutboxHandover.rows`: event channels, features, the counter and the settings. */
export const COPIED_TABLES = ["e", "f", "k", "s"] as const

interface ActorName {
  readonly type: string
  readonly key: string
}

/** The tables whose rows follow an actor, by letter. The rows of the remaining tables stay with the parent. */
const OWNED_TABLES: Readonly<Record<string, OwnedTable<unknown>>> = {
  d: ownedTable(deadLetterCodec, deadLetterOwnerOf),
  h: ownedTable(heldMessageCodec, ({ message }: HeldMessage) => senderOf(message)),
  i: ownedTable(deliveryCodec, ({ message }: Delivery) => message),
  r: ownedTable(runCodec, (run: Run) => run),
  t: ownedTable(timerCodec, ownerActorOf),
}

interface OwnedTable<Value> {
  readonly codec: Codec<Value>
  ownerOf(value: Value): ActorName
}

/** Returns the actor that a row in memory follows at a split. Returns undefined if it follows none. */
export function ownerOfValue(letter: string, value: unknown): ActorName | undefined {
  return OWNED_TABLES[letter]?.ownerOf(value)
}

/** Returns who gets a stored row: the partition of an actor, every child, or none. Throws Malformed. */
export function heirsOfRow(key: string, bytes: Uint8Array): ActorName | "all" | "none" {
  const table = OWNED_TABLES[key.charAt(0)]
  if (table !== undefined) return table.ownerOf(decodeRow(table.codec, bytes))
  return isEventBatchKey(key) ? "all" : "none"
}

/** Whether a row that has heirs existed at the split. The parent goes on adding batches of events, and dead letters. */
export function isInherited(key: string, { lastNumber, events }: OutboxHandover): boolean {
  if (key.startsWith("d")) return Number(key.slice(1)) <= lastNumber
  if (!isEventBatchKey(key)) return true
  const { type, number } = parseEventBatchKey(key)
  return events.some((kept) => kept.type === type && kept.trimmed < number && number <= kept.last)
}

export function senderOf({ senderType: type, senderKey: key }: Message): ActorName {
  return { type, key }
}

/** The receiver of a letter that has never been sent may be in another group. */
function deadLetterOwnerOf({ delivery: { id, message }, code }: DeadLetter): ActorName {
  return id.startsWith("undo/") || code === "Unlinked" ? senderOf(message) : message
}

function ownedTable<Value>(codec: Codec<Value>, ownerOf: (value: Value) => ActorName): OwnedTable<unknown> {
  return { codec, ownerOf }
}
