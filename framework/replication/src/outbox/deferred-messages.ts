import type { QuarantinedMethod, QuarantineView } from "@lockstep/actor"
import type { Delivery } from "./inbox.ts"

/**
 * The messages of an inbox that wait for the end of a quarantine: those whose handlers are in it, and later ones
 * between the same two actors. Timers keep no order with other messages.
 *
 * This index is not replicated. Its decisions follow from the inbox and the quarantine, provided that it sees the
 * messages of each actor in order.
 */
export class DeferredMessages {
  readonly #quarantineOf: () => QuarantineView | undefined
  readonly #deliveries = new Set<Delivery>()
  /** The pairs of sender and receiver that have a deferred message. */
  readonly #pairs = new Set<string>()
  /** The quarantine under which the messages were deferred. */
  #methods: ReadonlyArray<QuarantinedMethod> = []

  constructor(quarantineOf: () => QuarantineView | undefined) {
    this.#quarantineOf = quarantineOf
  }

  /** The time at which a period ends while messages wait. Infinity if none does. */
  get dueMs(): number {
    if (this.#deliveries.size === 0) return Infinity
    return Math.min(...this.#methods.map(({ untilMs = Infinity }) => untilMs))
  }

  isQuarantined({ message }: Delivery, nowMs: number): boolean {
    const hasHandler = message.kind !== "reply" && message.kind !== "cancel"
    return hasHandler && this.#quarantineOf()?.refusalOf(message, nowMs) !== undefined
  }

  /** Takes a message if it must wait, and returns whether it has. Call `takeReleased` first. */
  defer(delivery: Delivery, nowMs: number): boolean {
    const isBehind = this.#pairs.size > 0 && isOrdered(delivery) && this.#pairs.has(pairOf(delivery))
    if (!isBehind && !this.isQuarantined(delivery, nowMs)) return false
    if (this.#deliveries.size === 0) this.#methods = this.#quarantineOf()?.activeAt(nowMs) ?? []
    this.#deliveries.add(delivery)
    if (isOrdered(delivery)) this.#pairs.add(pairOf(delivery))
    return true
  }

  /** Drops a message that has left the inbox: a cancelled timer's, or one of an actor that a split has moved. */
  forget(delivery: Delivery): void {
    if (this.#deliveries.size > 0 && this.#deliveries.delete(delivery) && isOrdered(delivery))
      this.#pairs.delete(pairOf(delivery))
  }

  /** Gives back all messages in order, if the quarantine has changed. Each must then pass `defer` again. */
  takeReleased(nowMs: number): ReadonlyArray<Delivery> {
    if (this.#deliveries.size === 0) return NONE
    const methods = this.#quarantineOf()?.activeAt(nowMs) ?? []
    const before = this.#methods
    const isSame = (one: QuarantinedMethod, i: number): boolean =>
      FIELDS.every((name) => one[name] === before[i]?.[name])
    // A primary's period may end between two readings of its clock, so an empty list always releases.
    if (methods.length > 0 && methods.length === before.length && methods.every(isSame)) return NONE
    const released = [...this.#deliveries]
    this.#deliveries.clear()
    this.#pairs.clear()
    return released
  }
}

function isOrdered({ message: { kind } }: Delivery): boolean {
  return kind !== "timer" && kind !== "recurring"
}

function pairOf({ senderGroup, message }: Delivery): string {
  return JSON.stringify([senderGroup, message.senderType, message.senderKey, message.type, message.key])
}

const FIELDS: ReadonlyArray<keyof QuarantinedMethod> = ["type", "key", "member", "strikes", "untilMs"]
const NONE: ReadonlyArray<never> = []
