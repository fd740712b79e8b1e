import { digest, invariant } from "@lockstep/core"
import { type Backlog, ROW_OVERHEAD_BYTES } from "./backlog.ts"
import { BACKLOG_FULL } from "./backlog-policy.ts"
import { ClassSizes, classShareOf } from "./class-sizes.ts"
import { type DeadLetter, deadLetterCodec, type Delivery, withOwnArguments } from "./inbox.ts"
import { sizeOfMessage } from "./message.ts"
import type { Failure } from "./outbox-ports.ts"
import type { RowStore, RowTable } from "./row-store.ts"
import type { MessagingLimits } from "./settings.ts"

// Replicas store the texts in this file. Change these texts only with `SEMANTICS_VERSION`.

export const TOO_MANY_HOPS = "TooManyHops"

/** The failure of the one letter per class that stands for the excess beyond the bound. */
const DISCARDED: Failure = {
  code: "Discarded",
  detail: "the class has too many dead letters from loops, so only this message and their number were kept",
}

/** The dead letters of loops take at most this part of a class's limit, so that its callers are served again. */
const EXCESS_SHARE = 1 / 4
const EXCESS_BYTES_MIN = 256 * 1024

/**
 * The dead letters of a partition. A letter may stand for several failures: those of one recurring timer, or the
 * discarded excess of one class. Its message's `missed` counts the others, so that earlier versions can read it.
 */
export class DeadLetters {
  readonly rows: RowTable<number, DeadLetter>
  /** The numbers of the letters that absorb others. Version 3 of the execution rules has left several per key. */
  readonly #byMergeKey = new Map<string, Set<number>>()
  readonly #excess = new ClassSizes()
  /** The first message and the number of messages that the current step has discarded, by class. */
  readonly #discarded = new Map<string, { readonly delivery: Delivery; count: number }>()
  #new: Array<DeadLetter> = []

  constructor(store: RowStore, backlog: Backlog) {
    const count = (letter: DeadLetter, sign: number): void => {
      const { delivery, code, detail } = letter
      const [{ type }, bytes] = [delivery.message, sizeOfMessage(delivery.message) + detail.length]
      backlog.count("stuck", type, bytes, sign)
      if (isExcess(code)) this.#excess.add(type, sign * (bytes + ROW_OVERHEAD_BYTES))
      this.#index(letter, sign)
    }
    this.rows = store.numbered("d", deadLetterCodec, {
      added: (letter) => count(letter, 1),
      removed: (letter) => count(letter, -1),
    })
  }

  /** Whether a letter is beyond the bound for the excess of its class. */
  exceedsBound({ message }: Delivery, { code }: Failure, limits: MessagingLimits): boolean {
    const bytesMax = Math.max(EXCESS_SHARE * classShareOf(limits), EXCESS_BYTES_MIN)
    return isExcess(code) && this.#excess.bytesOf(message.type) >= bytesMax
  }

  add(delivery: Delivery, failure: Failure, nowMs: number): void {
    invariant(this.rows.get(delivery.number) === undefined, "no dead letter replaces another")
    this.#new.push(this.#set(delivery, failure, nowMs))
  }

  /** Adds a letter, or replaces those that have the same cause. The first of them keeps its number. */
  merge(delivery: Delivery, failure: Failure, nowMs: number): void {
    const numbers = this.#byMergeKey.get(mergeKeyOf(delivery, failure) ?? "")
    if (numbers === undefined) return this.add(delivery, failure, nowMs)
    let [number, { missed }] = [Infinity, delivery.message]
    for (const earlier of numbers) {
      number = Math.min(number, earlier)
      missed += 1 + (this.rows.get(earlier)?.delivery.message.missed ?? 0)
    }
    for (const earlier of numbers) if (earlier !== number) this.rows.delete(earlier)
    this.#set({ ...delivery, number, message: { ...delivery.message, missed } }, failure, nowMs)
  }

  /** Only counts a message. */
  discard(delivery: Delivery): void {
    const { type } = delivery.message
    const known = this.#discarded.get(type)
    if (known === undefined) this.#discarded.set(type, { delivery, count: 1 })
    else known.count++
  }

  /** Ends a step, and returns the letters that it has added. */
  seal(nowMs: number): ReadonlyArray<DeadLetter> {
    if (this.#discarded.size > 0) {
      for (const { delivery, count } of this.#discarded.values())
        this.merge({ ...delivery, message: { ...delivery.message, missed: count - 1 } }, DISCARDED, nowMs)
      this.#discarded.clear()
    }
    const letters = this.#new
    if (letters.length === 0) return NONE
    this.#new = []
    return letters
  }

  #set(delivery: Delivery, { code, detail }: Failure, failedAtMs: number): DeadLetter {
    const letter = { delivery: { ...withOwnArguments(delivery), timer: 0 }, failedAtMs, code, detail }
    this.rows.set(delivery.number, letter)
    return letter
  }

  #index(letter: DeadLetter, sign: number): void {
    const key = mergeKeyOf(letter.delivery, letter)
    if (key === undefined) return
    const numbers = this.#byMergeKey.get(key) ?? new Set()
    if (sign > 0) numbers.add(letter.delivery.number)
    else numbers.delete(letter.delivery.number)
    if (numbers.size > 0) this.#byMergeKey.set(key, numbers)
    else this.#byMergeKey.delete(key)
  }
}

function isExcess(code: string): boolean {
  return code === BACKLOG_FULL || code === TOO_MANY_HOPS
}

/** Returns undefined for a letter that is never merged. */
function mergeKeyOf({ senderGroup, message }: Delivery, { code, detail }: Failure): string | undefined {
  const { kind, senderType, senderKey, type, key, member, args } = message
  if (code === DISCARDED.code && detail === DISCARDED.detail) return type
  if (kind !== "recurring") return undefined
  return JSON.stringify([senderGroup, senderType, senderKey, type, key, member, digest(args)])
}

const NONE: ReadonlyArray<never> = []
