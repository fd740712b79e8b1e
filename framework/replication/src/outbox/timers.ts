import { asBuffer, type GroupName } from "@lockstep/core"
import { bytes, type Codec, decode, encode, mapCodec, struct, text, varint } from "@lockstep/core/codec"
import { groupCodec } from "./address.ts"
import { type Message, messageCodec } from "./message.ts"
import type { Backlog } from "./backlog.ts"
import { MinHeap } from "./min-heap.ts"
import type { RowStore, RowTable } from "./row-store.ts"
import { SlotMap } from "./slot-map.ts"

/** A delayed message. */
export interface Timer {
  /** Timers with the same due time fire in the order of their numbers. */
  readonly number: number
  readonly dueMs: number
  /** 0 if the timer fires once. */
  readonly everyMs: number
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

/** The timers of a partition, indexed by due time and by owner. */
export class Timers {
  readonly #rows: RowTable<number, Timer>
  /** May hold timers that have since been removed or replaced. They are skipped. */
  readonly #waiting = new MinHeap<Timer>(
    (a, b) => a.dueMs < b.dueMs || (a.dueMs === b.dueMs && a.number < b.number),
  )
  /** Most actors have one timer, which needs no map of its own. */
  readonly #byOwner = new SlotMap<Timer | Map<number, Timer>>()
  readonly #byName = new SlotMap<Timer>()
  #firing = 0

  constructor(store: RowStore, backlog: Backlog) {
    const charge = ({ owner, backlogBytes }: Timer, sign: number): void => {
      if (backlogBytes > 0) backlog.add(owner.slice(0, owner.indexOf("\0")), sign * backlogBytes)
    }
    this.#rows = store.numbered("t", timerCodec, {
      added: (timer) => {
        charge(timer, 1)
        this.#index(timer)
      },
      removed: (timer) => {
        charge(timer, -1)
        this.#unindex(timer)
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
    for (let first = this.#waiting.first; first !== undefined; first = this.#waiting.first) {
      if (this.#isCurrent(first)) return first
      this.#waiting.removeFirst()
    }
    return undefined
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

  #index(timer: Timer): void {
    if (this.#waiting.size > 2 * this.#rows.size + STALE_MIN)
      this.#waiting.retain((one) => this.#isCurrent(one))
    if (timer.firing === 0) this.#waiting.push(timer)
    else this.#firing++
    const owned = this.#byOwner.get(timer.owner)
    if (owned === undefined) return this.#byOwner.set(timer.owner, timer)
    const all = owned instanceof Map ? owned : new Map<number, Timer>()
    this.#byOwner.set(timer.owner, all)
    for (const one of owned instanceof Map ? [timer] : [owned, timer]) {
      all.set(one.number, one)
      if (one.name !== "") this.#byName.set(nameKeyOf(one), one)
    }
  }

  #unindex(timer: Timer): void {
    if (timer.firing !== 0) this.#firing--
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

const timerCodec: Codec<Timer> = struct({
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
