import type { Action, SendAction } from "@lockstep/actor"
import { type Backlog, ROW_OVERHEAD_BYTES } from "./backlog.ts"
import { type ClassSizes, classShareOf } from "./class-sizes.ts"
import { isLooping, type Message } from "./message.ts"
import type { Failure } from "./outbox-ports.ts"
import type { MessagingLimits } from "./settings.ts"
import { isLongDelay } from "./timers.ts"

// Replicas store the texts in this file in dead letters. Change these texts only with `SEMANTICS_VERSION`.

/** The code of a dead letter whose message found no room. */
export const BACKLOG_FULL = "BacklogFull"

/** No message is turned away below this backlog of its class, however low the limits are set. */
const SHEDDING_BYTES_MIN = 1024 * 1024

/** A handler multiplies its message if it sends this many times the message's size. */
const MULTIPLYING_FACTOR = 1.5

/**
 * A loop that multiplies its messages in a large backlog loses this share of its remaining hops at each step. It
 * would otherwise stay at the limit for a thousand generations. This begins well below the limit, where the
 * messages still survive.
 */
const LOST_HOPS_SHARE = 3 / 4
const LARGE_BACKLOG_SHARE = 1 / 4

/** The backlog's terms for the messages that one command or handler sends. */
export interface SendTerms {
  /** Added to each message's hops. */
  readonly extraHops: number
  /** Set if messages and timers with a short delay become dead letters. */
  readonly messages?: Failure | undefined
  /** Set if the other timers become dead letters. */
  readonly timers?: Failure | undefined
}

export const USUAL_TERMS: SendTerms = { extraHops: 0 }

interface OutboxSizes {
  readonly backlog: Backlog
  /** The timers that are not part of the backlog. */
  readonly timers: ClassSizes
  limits(): MessagingLimits
  /** Returns the current rule `backlogDrains`. */
  drains(): boolean
  /** Whether a message that seems to be part of a loop waits for the class. */
  hasLoopFor(type: string): boolean
}

/**
 * Decides what a class at its limit may do. Every decision follows from replicated state.
 *
 * - If its backlog is stuck, the class is held: its handlers and timers wait, which loses nothing.
 * - Otherwise its handlers run, so that the backlog drains. Those that multiply their message make dead letters.
 */
export class BacklogPolicy {
  readonly #sizes: OutboxSizes

  constructor(sizes: OutboxSizes) {
    this.#sizes = sizes
  }

  /** Whether all timers, deliveries and runs wait. A full backlog does that up to version 3 of the execution rules. */
  get isStopped(): boolean {
    const sizes = this.#sizes
    return sizes.backlog.encoded.bytes >= sizes.limits().partitionBacklogBytes && !sizes.drains()
  }

  /**
   * Whether the handlers and timers of a class wait until its channels deliver, or its dead letters are cleared.
   * A loop is never held, because the partitions that it passes through would wait for each other.
   */
  isHeld(type: string): boolean {
    return this.isStuck(type) && !this.#sizes.hasLoopFor(type) && this.#sizes.drains()
  }

  /** Whether the partition is full, and the class's channels and dead letters alone exceed its share. */
  isStuck(type: string): boolean {
    const [{ backlog }, limits] = [this.#sizes, this.#sizes.limits()]
    return backlog.isOverflowing(type, limits) && backlog.stuck.bytesOf(type) >= classShareOf(limits)
  }

  /** Whether the backlog of a class is large enough for its messages to be turned away. */
  mayShed(type: string): boolean {
    const { backlog } = this.#sizes
    return backlog.isOverflowing(type, this.#sizes.limits()) && backlog.bytesOf(type) >= SHEDDING_BYTES_MIN
  }

  /** Returns the terms for the actions of the handler of `handled`. A callee's messages fill its own class's backlog. */
  termsFor(handled: Message, nested: ReadonlyArray<Action>, nowMs: number): SendTerms {
    const [{ type, member }, { backlog, timers }, limits] = [handled, this.#sizes, this.#sizes.limits()]
    const actions = flattened(nested)
    const senders = [type]
    for (const one of actions) if (one._tag === "Called" && one.actions.length > 0) senders.push(one.type)
    const largeBytes = LARGE_BACKLOG_SHARE * Math.max(limits.partitionBacklogBytes, SHEDDING_BYTES_MIN)
    const mayShed = senders.some((one) => this.mayShed(one))
    const isLarge = mayShed || senders.some((one) => backlog.bytesOf(one) >= largeBytes)
    const hasManyTimers = senders.some(
      (one) => timers.isOverflowing(one, limits) && timers.bytesOf(one) >= SHEDDING_BYTES_MIN,
    )
    if (!isLarge && !hasManyTimers) return USUAL_TERMS
    let [sentBytes, repetitions] = [0, 0]
    for (const action of actions) {
      if (action._tag !== "Send") continue
      if (!isLongDelay(action.timer, nowMs)) sentBytes += sizeOfSend(action)
      else if (action.type === type && action.member === member) repetitions++
    }
    const multiplies = isLarge && sentBytes >= MULTIPLYING_FACTOR * sizeOfSend(handled)
    // A handler that had started before its class was held loses nothing.
    const isExcess = multiplies && mayShed && !this.isHeld(type)
    return {
      extraHops:
        multiplies && isLooping(handled)
          ? Math.max(0, Math.floor((limits.hops - handled.hops) * LOST_HOPS_SHARE))
          : 0,
      messages: isExcess ? excessOf("messages", handled, limits) : undefined,
      timers: hasManyTimers && repetitions > 1 ? excessOf("timers", handled, limits) : undefined,
    }
  }
}

function flattened(actions: ReadonlyArray<Action>): ReadonlyArray<Action> {
  if (!actions.some(({ _tag }) => _tag === "Called")) return actions
  return actions.flatMap((one) => (one._tag === "Called" ? [one, ...flattened(one.actions)] : one))
}

function sizeOfSend({ args }: SendAction | Message): number {
  return ROW_OVERHEAD_BYTES + args.length
}

function excessOf(kind: string, { type, member }: Message, limits: MessagingLimits): Failure {
  return {
    code: BACKLOG_FULL,
    detail: `${type}/${member} multiplies its ${kind}, which have reached the limit of ${limits.partitionBacklogBytes} bytes`,
  }
}
