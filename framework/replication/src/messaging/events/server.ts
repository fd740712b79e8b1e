import { isOutdatedClient } from "@lockstep/core"
import { PACKET_BYTES_MAX } from "../../outbox/batch.ts"
import {
  decodeEventPoll,
  encodeEventReply,
  type EventPoll,
  type EventReply,
  FORGET_MS,
  POLL_HOLD_MS,
} from "./poll.ts"
import {
  callerOf,
  type EventServerOptions,
  type EventServerOutput,
  idOf,
  isInterrupted,
  isOutdated,
  nearestPositionOf,
  refusalOf,
  type ServedEvents,
  splitCountOf,
} from "./served.ts"
import { WatchServer } from "./watch-server.ts"

interface HeldPoll {
  readonly poll: EventPoll
  readonly sinceMs: number
  /** The answer as of `position`. It leaves when that position is committed. */
  answer: { readonly reply: EventReply; readonly position: number } | undefined
}

/** Further polls are answered at once, so their subscribers ask at short intervals instead of waiting. */
const HELD_MAX = 4096
const HELD_PER_CALLER_MAX = 1024

const SCAN_MS = 100

/**
 * Answers subscribers' long polls from one replica's event log. The server holds at most one poll for each
 * subscription, changes no replicated state, and can be discarded at any time.
 */
export class EventServer {
  readonly #options: EventServerOptions
  readonly #watches: WatchServer
  readonly #held = new Map<string, HeldPoll>()
  readonly #heldByCaller = new Map<string, number>()
  /** The state at the last scan of the held polls. */
  #scanned: { readonly served: ServedEvents; readonly revision: number; readonly atMs: number } | undefined
  #awaitsCommit = false

  constructor(options: EventServerOptions) {
    this.#options = options
    this.#watches = new WatchServer(options)
  }

  /** The number of polls and watches that wait. */
  get held(): number {
    return this.#held.size + this.#watches.size
  }

  /** Takes a subscriber's request. A malformed one, or one for another log, gets no reply. */
  handle(bytes: Uint8Array, served: ServedEvents, nowMs: number): ReadonlyArray<EventServerOutput> {
    const poll = decodeEventPoll(bytes)
    if (poll?.logId !== this.#options.logId || poll.type.length > TYPE_LENGTH_MAX) return []
    if (poll._tag === "Watch") return this.#watches.handle(poll, served, nowMs)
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
    return [...this.#watches.poll(served, nowMs), ...this.#scan(served, nowMs)]
  }

  #scan(served: ServedEvents, nowMs: number): ReadonlyArray<EventServerOutput> {
    const [before, revision] = [this.#scanned, served.log?.revision ?? 0]
    const isStale = isInterrupted(before?.served, served)
    const hasCommitted = this.#awaitsCommit && before?.served.committed !== served.committed
    const isUnchanged = before?.revision === revision && splitCountOf(before.served) === splitCountOf(served)
    if (!isStale && !hasCommitted && isUnchanged && nowMs < before.atMs + SCAN_MS) return NONE
    this.#scanned = { served, revision, atMs: nowMs }
    this.#awaitsCommit = false
    const turn: Turn = { served, nowMs, outputs: [] }
    for (const held of this.#held.values()) {
      if (isStale) held.answer = undefined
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
    const isTentative = held.answer.reply._tag === "Moved" && served.split?.isCommitted !== true
    if (isTentative || held.answer.position > served.committed) {
      this.#awaitsCommit = true
      return false
    }
    outputs.push({ to: held.poll.client, bytes: encodeEventReply(held.answer.reply) })
    return true
  }

  #replyTo(poll: EventPoll, served: ServedEvents): EventReply {
    const [{ _tag, subscription, type, number }, { log, epoch, split }] = [poll, served]
    const addressed = { subscription, partition: this.#options.partition, epoch }
    if (log === undefined) return { _tag: "UnknownClass", ...addressed }
    // A client that may only wait for runs needs the hint too.
    if (isOutdated(poll, served) && !isOutdatedClient(poll.client)) {
      const tags = split?.ownership?.partitioning.tags === true
      return { _tag: "Moved", ...addressed, partitions: splitCountOf(served), tags }
    }
    const refusal = refusalOf(poll, this.#options)
    if (refusal !== undefined) return { ...refusal, ...addressed }
    const [{ last }, position] = [log.channelOf(type), nearestPositionOf(log, type, number)]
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

/** One pass over polls. */
interface Turn {
  readonly served: ServedEvents
  readonly nowMs: number
  readonly outputs: Array<EventServerOutput>
}

const TYPE_LENGTH_MAX = 128
const LENGTH_BYTES_MAX = 4
const NONE: ReadonlyArray<never> = []
