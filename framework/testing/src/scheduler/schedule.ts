/**
 * The simulation's event queue and virtual clock. Events run in order of time, then of insertion. Nothing
 * else advances the clock, so a seed reproduces a run exactly.
 */
export class EventSchedule {
  /** Virtual time since the start of the run. */
  nowMs = 0
  /** Number of events run so far. */
  eventCount = 0
  readonly #heap: Array<Event> = []
  readonly #trace = new Trace()
  #ordinal = 0

  /**
   * Schedules `action` to run after `delayMs`. With a delay of 0, it runs after all events that are already
   * due. `label` is hashed into the trace.
   */
  after(delayMs: number, label: string, action: () => void): void {
    push(this.#heap, { atMs: this.nowMs + Math.max(0, delayMs), ordinal: this.#ordinal++, label, action })
  }

  /** Runs the events up to `untilMs`, stopping early once `isDone` returns true. */
  run(untilMs: number, isDone: () => boolean = () => false): void {
    while (!isDone()) {
      const next = this.#heap[0]
      if (next === undefined || next.atMs > untilMs) {
        this.nowMs = Math.max(this.nowMs, untilMs)
        return
      }
      pop(this.#heap)
      this.nowMs = next.atMs
      this.eventCount++
      this.#trace.add(next.label, next.atMs)
      next.action()
    }
  }

  /** Adds `text` to the trace hash without scheduling an event. */
  note(text: string): void {
    this.#trace.add(text, this.nowMs)
  }

  /** Hash of all events and their times. Equal for identical runs. */
  get traceHash(): string {
    return this.#trace.hash
  }
}

interface Event {
  readonly atMs: number
  readonly ordinal: number
  readonly label: string
  readonly action: () => void
}

/**
 * A running hash of all events in a simulated run. It consists of two 32-bit hashes in the style of FNV-1a,
 * which are cheap enough to update for every event.
 */
class Trace {
  #a = 0x811c9dc5
  #b = 0x01000193

  add(label: string, atMs: number): void {
    for (let i = 0; i < label.length; i++) this.#mix(label.charCodeAt(i))
    const micros = Math.round(atMs * 1000)
    this.#mix(micros >>> 0)
    this.#mix(Math.floor(micros / 0x1_0000_0000))
  }

  get hash(): string {
    return [this.#a, this.#b].map((half) => (half >>> 0).toString(16).padStart(8, "0")).join("")
  }

  #mix(word: number): void {
    this.#a = Math.imul(this.#a ^ word, 0x01000193)
    this.#b = Math.imul(this.#b ^ word ^ (this.#a >>> 15), 0x85ebca6b)
  }
}

function isBefore(a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.ordinal < b.ordinal)
}

function push(heap: Array<Event>, event: Event): void {
  let at = heap.push(event) - 1
  while (at > 0) {
    const parent = (at - 1) >> 1
    const above = heap[parent] as Event // a parent lies inside the heap
    if (!isBefore(event, above)) break
    heap[at] = above
    at = parent
  }
  heap[at] = event
}

/** Removes the earliest event from the heap. */
function pop(heap: Array<Event>): void {
  const last = heap.pop()
  if (last === undefined || heap.length === 0) return
  let at = 0
  for (;;) {
    let child = 2 * at + 1
    if (child >= heap.length) break
    const right = heap[child + 1]
    if (right !== undefined && isBefore(right, heap[child] as Event)) child++ // the left one is inside the heap
    const below = heap[child] as Event // just compared
    if (!isBefore(below, last)) break
    heap[at] = below
    at = child
  }
  heap[at] = last
}
