import { EXPIRE_METHOD } from "@lockstep/actor"
import { copyString, encode as encodeCanonical } from "@lockstep/core"
import type { Message } from "./message.ts"
import {
  decodeTimerPayload,
  encodeTimerPayload,
  EXPIRY_TIMER,
  ownerOf,
  type Timer,
  ownerTypeOf,
} from "./timers.ts"
import { stableIdOf, withStableId } from "./stable-id.ts"
import type { ActionOrigin } from "./outbox-ports.ts"
import type { MessageRouter } from "./message-router.ts"
import type { OutboxState } from "./outbox-state.ts"

// Replicas store the stable ids that this file derives. Change them only with `SEMANTICS_VERSION`.

/** Sets, cancels and fires the timers of an outbox, including those that expire actors. */
export class TimerScheduler {
  readonly #state: OutboxState
  readonly #router: MessageRouter

  constructor(state: OutboxState, router: MessageRouter) {
    this.#state = state
    this.#router = router
  }

  /** Sets a timer, which replaces the actor's timer of the same name. */
  set(
    origin: Pick<ActionOrigin, "type" | "key" | "scheduledMs">,
    timer: Omit<Timer, "number" | "setMs" | "owner" | "firing">,
  ): void {
    const { timers, nowMs } = this.#state
    const { dueMs, everyMs, name, backlogBytes, payload } = timer
    const owner = copyString(ownerOf(origin)) // the key may be a slice that retains a whole log entry
    if (name !== "") this.cancel(timers.named(owner, name))
    const number = ++this.#state.counter
    timers.set({
      number,
      dueMs,
      everyMs,
      setMs: dueMs < nowMs ? (origin.scheduledMs ?? nowMs) : nowMs,
      owner,
      name,
      firing: 0,
      backlogBytes,
      payload,
    })
  }

  /** Delivers a message to its receiver, an actor of this partition, once more after a delay. */
  redeliver(message: Message, afterMs: number): void {
    const { address, nowMs } = this.#state
    const payload = encodeTimerPayload(address.group, message)
    this.set(message, { dueMs: nowMs + afterMs, everyMs: 0, name: "", backlogBytes: 0, payload })
  }

  /** Removes a timer, and recalls a local firing whose handler has not run. */
  cancel(timer: Timer | undefined): void {
    if (timer === undefined) return
    this.#state.dequeue(timer.firing)
    this.#state.timers.delete(timer)
  }

  /** Restarts the time after which an actor expires. */
  renewExpiry(origin: Pick<ActionOrigin, "type" | "key">): void {
    const { type, key } = origin
    const afterMs = this.#state.definitions.get(type)?.expiresAfterMs
    if (afterMs === undefined) return
    const message: Message = { ...EXPIRY_MESSAGE, senderType: type, senderKey: key, type, key }
    const payload = encodeTimerPayload(this.#state.address.group, message)
    const dueMs = Math.min(this.#state.nowMs + afterMs, Number.MAX_SAFE_INTEGER)
    this.set(origin, { dueMs, everyMs: 0, name: EXPIRY_TIMER, backlogBytes: 0, payload })
  }

  /**
   * Fires the timers that are due. Local ones join the inbox. `roomOf` returns how many timers of a class may
   * fire. By default, that is the limit for one entry, less those whose handlers have yet to run.
   */
  fireDue(roomOf?: (type: string) => number): void {
    const { timers, policy, settings, nowMs } = this.#state
    if ((timers.next?.dueMs ?? Infinity) > nowMs) return
    const room = new Map<string, number>()
    const isEligible = (type: string): boolean => {
      if (!room.has(type)) room.set(type, roomOf?.(type) ?? this.roomOf(type))
      return (room.get(type) ?? 0) > 0
    }
    // Up to version 3 of the execution rules, all classes share the limit.
    let left = this.#state.rules.backlogDrains ? Infinity : settings.limits.perEntry - timers.firing
    for (; left > 0 && !policy.isStopped; left--) {
      const timer = timers.nextOf(isEligible)
      if (timer === undefined || timer.dueMs > nowMs) return
      const type = ownerTypeOf(timer)
      room.set(type, (room.get(type) ?? 0) - 1)
      if (timer.name !== EXPIRY_TIMER || this.#isExpired(timer)) this.#fire(timer)
    }
  }

  /** Returns how many more timers of a class may fire in this entry. */
  roomOf(type: string): number {
    const { timers, policy, settings } = this.#state
    return policy.isHeld(type) ? 0 : settings.limits.perEntry - timers.firingOf(type)
  }

  /** Removes a timer whose message has left the inbox, or lets a recurring one fire again. */
  endFiring(number: number): void {
    const { timers } = this.#state
    const timer = timers.get(number)
    if (timer === undefined) return
    if (timer.everyMs === 0) timers.delete(timer)
    else timers.set({ ...timer, firing: 0 })
  }

  /** Removes or postpones an expiry that an earlier build has set, if the class now lives longer. */
  #isExpired(timer: Timer): boolean {
    const { timers, runs, definitions, nowMs } = this.#state
    const { message } = decodeTimerPayload(timer)
    // The end of a run sets the timer again.
    const afterMs = runs.hasOpen(message) ? undefined : definitions.get(message.type)?.expiresAfterMs
    if (afterMs !== undefined && timer.setMs + afterMs <= nowMs) return true
    if (afterMs === undefined) timers.delete(timer)
    else timers.set({ ...timer, dueMs: Math.min(timer.setMs + afterMs, Number.MAX_SAFE_INTEGER) })
    return false
  }

  #fire(timer: Timer): void {
    const { timers } = this.#state
    const { everyMs } = timer
    const missed = everyMs === 0 ? 0 : Math.floor((this.#state.nowMs - timer.dueMs) / everyMs)
    const { group, message: stored } = decodeTimerPayload(timer)
    const periodMs = everyMs === 0 ? 0 : timer.dueMs + missed * everyMs
    const message = this.#router.needsStableId(stored)
      ? withStableId(stored, `${stableIdOf(stored) ?? this.#nameOf(timer)} ${periodMs}`)
      : stored
    const firing = this.#router.route(group, { ...message, missed }, timer.number)
    if (firing === 0 && everyMs === 0) return timers.delete(timer)
    timers.set({ ...timer, dueMs: timer.dueMs + (missed + 1) * everyMs, firing, backlogBytes: 0 })
  }

  /** A restored partition uses a timer's number again, but at another time. */
  #nameOf({ number, setMs, owner }: Timer): string {
    return `${this.#state.address.group} ${owner} ${number} ${setMs}`
  }
}

const EXPIRY_MESSAGE = {
  kind: "timer",
  member: EXPIRE_METHOD,
  args: encodeCanonical([]),
  trace: "",
  hops: 0,
  missed: 0,
} as const
