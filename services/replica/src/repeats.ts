import type { HostEvent } from "lockstep"

/** Number of failures of one kind that are logged individually. Further ones are only counted. */
const TOLD_MAX = 10
/** Interval between summaries of the counted failures. */
const EVERY_MS = 60_000
/** Maximum number of failure kinds that are counted separately. */
const KINDS_MAX = 1000

/**
 * Forwards host events to the log and throttles repeated failures. Each kind of repeated failure becomes one
 * line per minute: its latest event, with a `repeated` count.
 */
export class Repeats {
  readonly #tell: (event: object) => void
  readonly #kinds = new Map<string, Kind>()
  #timer: NodeJS.Timeout | undefined

  constructor(tell: (event: object) => void) {
    this.#tell = tell
  }

  hear(event: HostEvent): void {
    const name = kindOf(event)
    if (name === undefined) return this.#tell(event)
    this.#timer ??= setInterval(() => this.#count(), EVERY_MS).unref()
    const kind = this.#kindNamed(name)
    kind.heard++
    if (kind.told < TOLD_MAX) {
      kind.told++
      return this.#tell(event)
    }
    kind.repeated++
    kind.last = event
  }

  /** Logs the pending summaries and stops the timer. */
  end(): void {
    clearInterval(this.#timer)
    this.#timer = undefined
    this.#count()
    this.#kinds.clear()
  }

  #kindNamed(name: string): Kind {
    const known = this.#kinds.get(name) ?? (this.#kinds.size < KINDS_MAX ? undefined : this.#kinds.get(REST))
    if (known !== undefined) return known
    const kind = { heard: 0, told: 0, repeated: 0, last: undefined }
    this.#kinds.set(this.#kinds.size < KINDS_MAX ? name : REST, kind)
    return kind
  }

  #count(): void {
    for (const [name, kind] of this.#kinds) {
      if (kind.repeated > 0) this.#tell({ ...kind.last, repeated: kind.repeated })
      if (kind.heard === 0) this.#kinds.delete(name) // the failure has stopped, so log the next one in full
      kind.heard = 0
      kind.repeated = 0
      kind.last = undefined
    }
  }
}

interface Kind {
  /** Number of events since the last summary. */
  heard: number
  told: number
  repeated: number
  last: HostEvent | undefined
}

/** Key shared by all failure kinds beyond `KINDS_MAX`. */
const REST = ""

/**
 * Returns the key that groups failures from the same source. Returns undefined for events that are never
 * throttled, such as state changes.
 */
function kindOf(event: HostEvent): string | undefined {
  switch (event.event) {
    case "actor-threw": // keyed by stack frame, because the message may vary
      return `${event.event} ${event.target} ${/^\s+at .*/m.exec(event.error)?.[0] ?? ""}`
    case "journal-failed":
    case "checkpoint-failed":
    case "truncation-failed":
      return `${event.event} ${event.partition}`
    case "forbidden":
      return event.event
    default:
      return undefined
  }
}
