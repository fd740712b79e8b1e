import type { ActorDefinition } from "@lockstep/actor"
import { callerNameOfClientId, type ClientId, type Partition } from "@lockstep/core"
import type { ReplicaStatus } from "../../protocol/status.ts"
import { PACKET_BYTES_MAX } from "../../outbox/batch.ts"
import type { EventLog } from "../../outbox/event-log.ts"
import { decodeEventPoll, encodeEventReply, type EventPoll, type EventReply, POLL_HOLD_MS } from "./poll.ts"

interface EventServerOptions {
  readonly partition: Partition
  readonly logId: string
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** Returns the reason why a client may not read a class's events. Default: every client may. */
  readonly denialOf?: (definition: ActorDefinition, client: ClientId) => string | undefined
}

/** The state from which a replica serves events, between two steps. */
export interface ServedEvents {
  /** Undefined if no class uses messaging. */
  readonly log: EventLog | undefined
  /** The log position or record position that `log` reflects. */
  readonly position: number
  /** The position up to which results may leave the replica. Undefined while it may release none. */
  readonly committed: number | undefined
  readonly epoch: number
}

/** A reply, for the client's vote subject. */
export interface EventServerOutput {
  readonly to: ClientId
  readonly bytes: Uint8Array
}

interface HeldPoll {
  readonly poll: EventPoll
  readonly sinceMs: number
  /** The answer as of `position`. It leaves when that position is committed. */
  answer: { readonly reply: EventReply; readonly position: number } | undefined
}

/** Further polls are answered at once, so their subscribers ask at short intervals instead of waiting. */
const HELD_MAX = 4096
const HELD_PER_CALLER_MAX = 1024

/** A poll that cannot be answered is forgotten after this time. Its subscriber has repeated it by then. */
const FORGET_MS = 3 * POLL_HOLD_MS
const SCAN_MS = 100

/**
 * Answers subscribers' long polls from one replica's event log. The server holds at most one poll for each
 * subscription, changes no replicated state, and can be discarded at any time.
 */
export class EventServer {
  readonly #options: EventServerOptions
  readonly #held = new Map<string, HeldPoll>()
  readonly #heldByCaller = new Map<string, number>()
  /** The state at the last scan of the held polls. */
  #scanned: { readonly served: ServedEvents; readonly revision: number; readonly atMs: number } | undefined
  #awaitsCommit = false

  constructor(options: EventServerOptions) {
    this.#options = options
  }

  /** The number of polls that wait. */
  get held(): number {
    return this.#held.size
  }

  /** Takes a subscriber's request. A malformed one, or one for another log, gets no reply. */
  handle(bytes: Uint8Array, served: ServedEvents, nowMs: number): ReadonlyArray<EventServerOutput> {
    const poll = decodeEventPoll(bytes)
    if (poll?.logId !== this.#options.logId || poll.type.length > TYPE_LENGTH_MAX) return []
    this.#release(poll)
    const outputs = [...this.poll(served, nowMs)]
    const caller = callerOf(poll)
    const count = this.#heldByCaller.get(caller) ?? 0
    const hasRoom = this.#held.size < HELD_MAX && count < HELD_PER_CALLER_MAX
    const held = { poll, sinceMs: hasRoom ? nowMs : Number.NEGATIVE_INFINITY, answer: undefined }
    if (this.#serve(held, { served, nowMs, outputs }) || !hasRoom) return outputs
    this.#held.set(idOf(poll), held)
    this.#heldByCaller.set(caller, count + 1)
    return outputs
  }

  /** Answers the held polls that can be answered. Call it after each of the replica's steps while `held` > 0. */
  poll(served: ServedEvents, nowMs: number): ReadonlyArray<EventServerOutput> {
    const [before, revision] = [this.#scanned, served.log?.revision ?? 0]
    // Another build or primary may replace the positions that were not committed.
    const isInterrupted =
      before?.served.log !== served.log ||
      (before?.served.committed === undefined) !== (served.committed === undefined)
    const hasCommitted = this.#awaitsCommit && before?.served.committed !== served.committed
    if (!isInterrupted && !hasCommitted && before?.revision === revision && nowMs < before.atMs + SCAN_MS)
      return NONE
    this.#scanned = { served, revision, atMs: nowMs }
    this.#awaitsCommit = false
    const turn: Turn = { served, nowMs, outputs: [] }
    for (const held of this.#held.values()) {
      if (isInterrupted) held.answer = undefined
      if (this.#serve(held, turn) || nowMs >= held.sinceMs + FORGET_MS) this.#release(held.poll)
    }
    return turn.outputs
  }

  /** Returns whether the poll has been answered. */
  #serve(held: HeldPoll, { served, nowMs, outputs }: Turn): boolean {
    if (served.committed === undefined) return false
    if (held.answer === undefined) {
      const reply = this.#replyTo(held.poll, served)
      const isNews =
        reply._tag !== "Batches" || reply.batches.length > 0 || reply.position.number > reply.asked
      if (!isNews && held.poll._tag === "Read" && nowMs < held.sinceMs + POLL_HOLD_MS) return false
      held.answer = { reply, position: served.position }
    }
    if (held.answer.position > served.committed) {
      this.#awaitsCommit = true
      return false
    }
    outputs.push({ to: held.poll.client, bytes: encodeEventReply(held.answer.reply) })
    return true
  }

  #replyTo(
    { _tag, client, subscription, type, number }: EventPoll,
    { log, epoch }: ServedEvents,
  ): EventReply {
    const { partition, definitions, denialOf } = this.#options
    const addressed = { subscription, partition, epoch }
    const definition = definitions.get(type)
    if (log === undefined || definition?.messaging !== true) return { _tag: "UnknownClass", ...addressed }
    const detail = denialOf?.(definition, client)
    if (detail !== undefined) return { _tag: "Forbidden", ...addressed, detail }
    const { trimmed, last } = log.channelOf(type)
    const position =
      number <= trimmed.number ? trimmed : number >= last.number ? last : log.batch(type, number)
    const batches: Array<Uint8Array> = []
    if (_tag === "Read" && position.number === number)
      for (let [next, room] = [number + 1, PACKET_BYTES_MAX]; next <= last.number; next++) {
        const { bytes } = log.batch(type, next)
        room -= bytes.length + LENGTH_BYTES_MAX
        if (room < 0) break
        batches.push(bytes)
      }
    return { _tag: "Batches", ...addressed, asked: number, position, batches }
  }

  #release(poll: EventPoll): void {
    if (!this.#held.delete(idOf(poll))) return
    const caller = callerOf(poll)
    const count = (this.#heldByCaller.get(caller) ?? 1) - 1
    if (count === 0) this.#heldByCaller.delete(caller)
    else this.#heldByCaller.set(caller, count)
  }
}

/** Returns the state from which a replica with this status serves events. */
export function servedEventsOf(status: ReplicaStatus): ServedEvents {
  const { epoch } = status.roster
  const view = status.messaging?.()
  if (view !== undefined)
    return { log: view.outbox.events, position: view.position, committed: view.committed, epoch }
  // A replica without messaging refuses subscribers, but only if its classes are the ones that count.
  const isCurrent = status.caughtUp && status.build?.executes !== false && status.term?.isPrimary !== false
  return { log: undefined, position: 0, committed: isCurrent ? 0 : undefined, epoch }
}

/** One pass over polls. */
interface Turn {
  readonly served: ServedEvents
  readonly nowMs: number
  readonly outputs: Array<EventServerOutput>
}

function idOf({ client, subscription }: EventPoll): string {
  return `${client}/${subscription}`
}

function callerOf({ client }: EventPoll): string {
  return callerNameOfClientId(client) ?? client
}

const TYPE_LENGTH_MAX = 128
const LENGTH_BYTES_MAX = 4
const NONE: ReadonlyArray<never> = []
