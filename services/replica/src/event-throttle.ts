import type { HostEvent } from "lockstep"

/** Number of failures of one kind that are logged individually. Further ones are only counted. */
const LOGGED_PER_KIND_MAX = 10
/** Interval between summaries of the counted failures. */
const SUMMARY_INTERVAL_MS = 60_000
/** Maximum number of failure kinds that are counted separately. */
const KINDS_MAX = 1000

/**
 * Forwards the replica host's events to the log, and throttles repeated failures. The first few failures of
 * each kind are logged individually. After that, each kind produces one line per minute, which holds the
 * latest failure event and a `repeated` count.
 */
export class EventThrottle {
  readonly #emit: (event: object) => void
  readonly #kinds = new Map<string, FailureCounts>()
  #timer: NodeJS.Timeout | undefined

  constructor(emit: (event: object) => void) {
    this.#emit = emit
  }

  handle(event: HostEvent): void {
    const name = kindOf(event)
    if (name === undefined) return this.#emit(event)
    this.#timer ??= setInterval(() => this.#emitSummaries(), SUMMARY_INTERVAL_MS).unref()
    const kind = this.#kindNamed(name)
    kind.received++
    if (kind.logged < LOGGED_PER_KIND_MAX) {
      kind.logged++
      return this.#emit(event)
    }
    kind.repeated++
    kind.last = event
  }

  /** Logs the pending summaries and stops the timer. */
  close(): void {
    clearInterval(this.#timer)
    this.#timer = undefined
    this.#emitSummaries()
    this.#kinds.clear()
  }

  #kindNamed(name: string): FailureCounts {
    const known =
      this.#kinds.get(name) ?? (this.#kinds.size < KINDS_MAX ? undefined : this.#kinds.get(OVERFLOW_KIND))
    if (known !== undefined) return known
    const kind = { received: 0, logged: 0, repeated: 0, last: undefined }
    this.#kinds.set(this.#kinds.size < KINDS_MAX ? name : OVERFLOW_KIND, kind)
    return kind
  }

  #emitSummaries(): void {
    for (const [name, kind] of this.#kinds) {
      if (kind.repeated > 0) this.#emit({ ...kind.last, repeated: kind.repeated })
      // the failure has stopped, so log the next one in full
      if (kind.received === 0) this.#kinds.delete(name)
      kind.received = 0
      kind.repeated = 0
      kind.last = undefined
    }
  }
}

interface FailureCounts {
  /** Number of events since the last summary. */
  received: number
  logged: number
  repeated: number
  last: HostEvent | undefined
}

/**
 * The map key under which new kinds of failure are counted together, once `KINDS_MAX` kinds are already
 * counted separately.
 */
const OVERFLOW_KIND = ""

/**
 * Returns the key that groups failures from the same source. Returns undefined for events that are never
 * throttled, such as state changes.
 */
function kindOf(event: HostEvent): string | undefined {
  switch (event.event) {
    case "effect-failed":
    case "actor-threw": // keyed by stack frame, because the message may vary
      return `${event.event} ${event.target} ${/^\s+at .*/m.exec(event.error)?.[0] ?? ""}`
    case "journal-failed":
    case "checkpoint-failed":
    case "truncation-failed":
      return `${event.event} ${event.group ?? ""} ${event.partition}`
    case "forbidden":
      return event.event
    default:
      return undefined
  }
}
