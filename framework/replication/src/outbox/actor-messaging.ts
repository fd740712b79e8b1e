import { asBuffer } from "@lockstep/core"
import { eventsOf } from "./event-batch.ts"
import type { TransactionalOutbox } from "./outbox.ts"
import { decodeTimerPayload, EXPIRY_TIMER, ownerOf } from "./timers.ts"

/** @internal One actor's part of an outbox. Arguments and events are in canonical encoding. */
export interface ActorMessaging {
  /** The timers that fire next, soonest first. */
  readonly timers: ReadonlyArray<{
    readonly name: string
    readonly method: string
    readonly args: Uint8Array
    readonly dueMs: number
    readonly everyMs: number
  }>
  readonly timerCount: number
  /** The latest events, oldest first. `number` is that of the event's batch. */
  readonly events: ReadonlyArray<{
    readonly number: number
    readonly timeMs: number
    readonly data: Uint8Array
  }>
  /** False if older events of the actor may be retained. */
  readonly hasAllEvents: boolean
}

/** Events are not indexed by actor, so these limits bound the search. */
const SEARCHED_BATCHES_MAX = 10_000
const SEARCHED_BYTES_MAX = 2 * 1024 * 1024

/** @internal Returns up to `countMax` of an actor's timers, and as many of its events. */
export function actorMessagingOf(
  outbox: TransactionalOutbox,
  actor: { readonly type: string; readonly key: string },
  countMax: number,
): ActorMessaging {
  const owned = outbox.timers.ownedBy(ownerOf(actor))
  const timers = owned
    .toSorted((a, b) => a.dueMs - b.dueMs || a.number - b.number)
    .slice(0, countMax)
    .map((timer) => {
      const { member: method, args } = decodeTimerPayload(timer).message
      const name = timer.name === EXPIRY_TIMER ? EXPIRY_TIMER.trimEnd() : timer.name
      return { name, method, args, dueMs: timer.dueMs, everyMs: timer.everyMs }
    })
  return { timers, timerCount: owned.length, ...latestEventsOf(outbox, actor, countMax) }
}

function latestEventsOf(
  { events: log }: TransactionalOutbox,
  { type, key }: { readonly type: string; readonly key: string },
  countMax: number,
): Pick<ActorMessaging, "events" | "hasAllEvents"> {
  const { trimmed, last } = log.channelOf(type)
  const floor = Math.max(trimmed.number, last.number - SEARCHED_BATCHES_MAX)
  let events: ActorMessaging["events"] = []
  let { number } = last
  for (let bytes = 0; number > floor && bytes < SEARCHED_BYTES_MAX && events.length <= countMax; number--) {
    const batch = log.batch(type, number)
    bytes += batch.bytes.length
    if (!asBuffer(batch.bytes).includes(key)) continue
    const own = eventsOf(batch).filter((event) => event.key === key)
    const timeMs = Math.floor(batch.timeUs / 1000)
    events = own.map(({ event: data }) => ({ number: batch.number, timeMs, data })).concat(events)
  }
  return {
    events: events.slice(-countMax),
    hasAllEvents: number === trimmed.number && events.length <= countMax,
  }
}
