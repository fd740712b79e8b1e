import { asBuffer, type GroupName } from "@lockstep/core"
import { bytes, type Codec, decode, encode, mapCodec, struct, text, varint } from "@lockstep/core/codec"
import { type SendAction } from "@lockstep/actor"
import { groupCodec } from "./address.ts"
import { type Message, messageCodec } from "./message.ts"
import type { Backlog } from "./backlog.ts"
import { MinHeap } from "./min-heap.ts"
import type { RowStore, RowTable } from "./row-store.ts"
import { SlotMap } from "./slot-map.ts"
import { ClassSizes } from "./class-sizes.ts"

/** A delayed message. */
export interface Timer {
  /** Timers with the same due time fire in the order of their numbers. */
  readonly number: number
  readonly dueMs: number
  /** 0 if the timer fires once. */
  readonly everyMs: number
  /** For a timer that a late timer's handler has set for the past, this is the `scheduledMsOf` that late timer. */
  readonly setMs: number
  /** The actor that has set the timer. See `ownerOf`. */
  readonly owner: string
  /** Empty if the timer has no name. */
  readonly name: string
  /** The number of the delivery that holds its last firing, until that has executed. Otherwise 0. */
  readonly firing: number
  /** 0 unless the delay is so short that the timer counts as a message on its way. */
  readonly backlogBytes: number
  /** The encoded receiver group and message. A Latin-1 string takes far less memory than objects. */
  readonly payload: string
}

/** The name of the timer that deletes an idle actor. No valid name is this long. */
export const EXPIRY_TIMER = "lockstep/expiry".padEnd(129)

export function ownerOf({ type, key }: { readonly type: string; readonly key: string }): string {
  return `${type}\0${key}`
}

/** A delay of at least this length starts a new chain of hops, and takes the timer out of the backlog. */
export const LONG_DELAY_MS = 1000

/** Whether a timer stays out of the backlog. */
export function isLongDelay(timer: SendAction["timer"], nowMs: number): boolean {
  return timer !== undefined && (timer.everyMs > 0 || timer.dueMs - nowMs >= LONG_DELAY_MS)
}

/**
 * Returns the time at which a timer that has fired would have done so without any delay. A timer that renews itself
 * may be far behind, and its pauses count from here. Along a chain of timers, this time never goes back, and each new
 * start of the hops advances it by `LONG_DELAY_MS`. So a chain cannot start anew more often than real time allows.
 */
export function scheduledMsOf({ dueMs, everyMs, setMs }: Timer, missed: number): number {
  return Math.max(setMs, dueMs - (missed + 1) * everyMs)
}

/** The memory of a timer beyond its payload. */
export const TIMER_OVERHEAD_BYTES = 640

/** Returns the memory with which a timer counts towards its limit. It is 0 for a timer in the backlog. */
export function memoryOf({ backlogBytes, payload }: Timer): number {
  return backlogBytes > 0 ? 0 : TIMER_OVERHEAD_BYTES + payload.length
}

/** The timers that the actors of one class have set. */
interface ClassTimers {
  /** May hold timers that have since been removed or replaced. They are skipped. */
  readonly waiting: MinHeap<Timer>
  size: number
  firing: number
}

/** The timers of a partition, indexed by class and due time, and by owner. */
export class Timers {
  /** The memory of the timers that are neither in the backlog nor expire an actor. */
  readonly sizes = new ClassSizes()
  /** The same, with the timers that expire an actor. */
  readonly memory = new ClassSizes()
  readonly #rows: RowTable<number, Timer>
  readonly #byClass = new Map<string, ClassTimers>()
  /** Most actors have one timer, which needs no map of its own. */
  readonly #byOwner = new SlotMap<Timer | Map<number, Timer>>()
  readonly #byName = new SlotMap<Timer>()
  #firing = 0

  constructor(store: RowStore, backlog: Backlog) {
    const count = (timer: Timer, type: string, sign: number): void => {
      if (timer.backlogBytes > 0) return backlog.count("waiting", type, timer.backlogBytes, sign)
      this.memory.add(type, sign * memoryOf(timer))
      if (timer.name !== EXPIRY_TIMER) this.sizes.add(type, sign * memoryOf(timer))
    }
    this.#rows = store.numbered("t", timerCodec, {
      added: (timer) => {
        const type = ownerTypeOf(timer)
        count(timer, type, 1)
        this.#index(timer, this.#timersOf(type))
      },
      removed: (timer) => {
        const type = ownerTypeOf(timer)
        count(timer, type, -1)
        this.#unindex(timer, this.#timersOf(type))
      },
    })
  }

  get size(): number {
    return this.#rows.size
  }

  /** The number of timers that have fired, and whose handlers have yet to run. */
  get firing(): number {
    return this.#firing
  }

  /** The timer that fires next. */
  get next(): Timer | undefined {
    return this.nextOf(() => true)
  }

  /** Returns the timer that fires next among those of the classes that pass the test. */
  nextOf(isEligible: (type: string) => boolean): Timer | undefined {
    let next: Timer | undefined
    for (const [type, { waiting }] of this.#byClass) {
      while (waiting.first !== undefined && !this.#isCurrent(waiting.first)) waiting.removeFirst()
      const { first } = waiting
      if (first !== undefined && (next === undefined || isDueBefore(first, next)) && isEligible(type))
        next = first
    }
    return next
  }

  /** Returns the number of a class's timers that have fired, and whose handlers have yet to run. */
  firingOf(type: string): number {
    return this.#byClass.get(type)?.firing ?? 0
  }

  get(number: number): Timer | undefined {
    return this.#rows.get(number)
  }

  /** Iterates in an order that may differ between replicas. */
  unordered(): Iterable<Timer> {
    return this.#rows.unordered()
  }

  named(owner: string, name: string): Timer | undefined {
    const only = this.#byOwner.get(owner)
    if (only instanceof Map) return this.#byName.get(nameKeyOf({ owner, name }))
    return only?.name === name ? only : undefined
  }

  ownedBy(owner: string): ReadonlyArray<Timer> {
    const owned = this.#byOwner.get(owner)
    return owned instanceof Map ? [...owned.values()] : owned === undefined ? [] : [owned]
  }

  set(timer: Timer): void {
    this.#rows.set(timer.number, timer)
  }

  delete({ number }: Timer): void {
    this.#rows.delete(number)
  }

  #isCurrent(timer: Timer): boolean {
    return this.#rows.get(timer.number) === timer
  }

  #timersOf(type: string): ClassTimers {
    let timers = this.#byClass.get(type)
    if (timers === undefined)
      this.#byClass.set(type, (timers = { waiting: new MinHeap(isDueBefore), size: 0, firing: 0 }))
    return timers
  }

  #index(timer: Timer, ofClass: ClassTimers): void {
    const { waiting } = ofClass
    if (waiting.size > 2 * ++ofClass.size + STALE_MIN) waiting.retain((one) => this.#isCurrent(one))
    if (timer.firing === 0) waiting.push(timer)
    else this.#countFiring(ofClass, 1)
    const owned = this.#byOwner.get(timer.owner)
    if (owned === undefined) return this.#byOwner.set(timer.owner, timer)
    const all = owned instanceof Map ? owned : new Map<number, Timer>()
    this.#byOwner.set(timer.owner, all)
    for (const one of owned instanceof Map ? [timer] : [owned, timer]) {
      all.set(one.number, one)
      if (one.name !== "") this.#byName.set(nameKeyOf(one), one)
    }
  }

  #countFiring(ofClass: ClassTimers, sign: number): void {
    ofClass.firing += sign
    this.#firing += sign
  }

  #unindex(timer: Timer, ofClass: ClassTimers): void {
    ofClass.size--
    if (timer.firing !== 0) this.#countFiring(ofClass, -1)
    const owned = this.#byOwner.get(timer.owner)
    if (owned instanceof Map) {
      owned.delete(timer.number)
      // Rows may be loaded in any order, so the replacement may have come first.
      if (this.#byName.get(nameKeyOf(timer)) === timer) this.#byName.delete(nameKeyOf(timer))
      if (owned.size > 0) return
    }
    this.#byOwner.delete(timer.owner)
  }
}

/** The heap is rebuilt when it holds this many more stale timers than current ones. */
const STALE_MIN = 1024

export function ownerTypeOf({ owner }: Timer): string {
  return owner.slice(0, owner.indexOf("\0"))
}

export function ownerActorOf(timer: Timer): { readonly type: string; readonly key: string } {
  const type = ownerTypeOf(timer)
  return { type, key: timer.owner.slice(type.length + 1) }
}

function isDueBefore(a: Timer, b: Timer): boolean {
  return a.dueMs < b.dueMs || (a.dueMs === b.dueMs && a.number < b.number)
}

function nameKeyOf({ owner, name }: Pick<Timer, "owner" | "name">): string {
  return `${name.length}:${name}${owner}`
}

const payloadCodec = struct({ group: groupCodec, message: messageCodec })

export function encodeTimerPayload(group: GroupName, message: Message): string {
  return encode(payloadCodec, { group, message }).toString("latin1")
}

export function decodeTimerPayload({ payload }: Timer): {
  readonly group: GroupName
  readonly message: Message
} {
  return decode(payloadCodec, Buffer.from(payload, "latin1"))
}

export const timerCodec: Codec<Timer> = struct({
  number: varint,
  dueMs: varint,
  everyMs: varint,
  setMs: varint,
  owner: text,
  name: mapCodec(text, {
    toWire: (name: string) => (name === EXPIRY_TIMER ? "" : `:${name}`),
    fromWire: (name) => (name === "" ? EXPIRY_TIMER : name.slice(1)),
  }),
  firing: varint,
  backlogBytes: varint,
  payload: mapCodec(bytes, {
    toWire: (payload: string) => Buffer.from(payload, "latin1"),
    fromWire: (payload) => asBuffer(payload).toString("latin1"),
  }),
})
