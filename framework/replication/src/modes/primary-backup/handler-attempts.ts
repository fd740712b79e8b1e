import type { Delivery } from "../../outbox/inbox.ts"
import type { Failure } from "../../outbox/outbox-ports.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import { type Incarnation } from "./term-entry.ts"

/** The first attempt is not recorded, so a handler ends at least one process more than this. */
const DEATHS_MAX = 2
/** Bounds a row while primaries come and go without a trace. */
const RECORDED_ATTEMPTS_MAX = 16

/** The state of another process, as the primary knows it. `"ended"` means that its replica has restarted. */
export type ProcessFate = "alive" | "ended" | "unknown"

/** The failure of a message that has used up its attempts. */
export const HANDLER_ENDS_PRIMARIES: Failure = {
  code: "ReplicaEnded",
  detail:
    "one primary after another ended before this message's handler had finished, so the handler probably ends its process. Its changes were not kept, but its I/O may have happened. See the replicas' logs",
}

/**
 * Counts the attempts of the messages that a primary has inherited, because one of them may have ended its
 * predecessor. Such an attempt is committed before it starts. Other messages cost nothing.
 *
 * Only an attempt whose process is known to have ended counts against a message. A primary that was merely cut off
 * or paused therefore makes no dead letter.
 */
export class HandlerAttempts {
  readonly #outbox: TransactionalOutbox
  readonly #self: Incarnation
  readonly #fateOf: (process: Incarnation) => ProcessFate
  readonly #lastInherited: number
  /** The inherited messages that this primary has counted, each with whether it was a suspect before that. */
  readonly #counted = new WeakMap<Delivery, boolean>()
  /** The methods for whose quarantine a message has been blamed. */
  readonly #blamed = new Set<string>()

  constructor(outbox: TransactionalOutbox, self: Incarnation, fateOf: (process: Incarnation) => ProcessFate) {
    this.#self = self
    this.#fateOf = fateOf
    this.#outbox = outbox
    this.#lastInherited = outbox.lastNumber
  }

  /** Whether `count` must precede the message's handler. */
  isUncounted(delivery: Delivery): boolean {
    return delivery.number <= this.#lastInherited && !this.#counted.has(delivery)
  }

  /** Whether an earlier primary has recorded an attempt, and no result. Suspects run one at a time. */
  isSuspect(delivery: Delivery): boolean {
    if (delivery.number > this.#lastInherited) return false
    return this.#counted.get(delivery) ?? this.#outbox.attempts.get(delivery.number) !== undefined
  }

  /**
   * Whether a message whose handler is in quarantine is taken for its cause. The first inherited one of each method is.
   * It must fail, because it would end the process again after every period.
   */
  blames({ number, message: { type, member } }: Delivery): boolean {
    const method = `${type}/${member}`
    if (number > this.#lastInherited || this.#blamed.has(method)) return false
    this.#blamed.add(method)
    return true
  }

  /** Records an attempt in the outbox's current step. Returns false if the message has none left. */
  count(delivery: Delivery): boolean {
    const recorded = this.#outbox.attempts.get(delivery.number)
    const open = recorded?.filter((process) => this.#fateOf(process) !== "alive") ?? []
    if (open.filter((process) => this.#fateOf(process) === "ended").length >= DEATHS_MAX) return false
    this.#counted.set(delivery, recorded !== undefined)
    this.#outbox.attempts.set(delivery.number, [...open, this.#self].slice(-RECORDED_ATTEMPTS_MAX))
    return true
  }
}
