import { ACTOR_KEY_LENGTH_MAX } from "@lockstep/core"
import { BUSIEST_ACTORS_MAX, type BusyActor } from "../../reports/activity-report.ts"

/** A window counts this many calls exactly. Its n-th call is then sampled with a chance of this number in n. */
const EXACT_CALLS = 256
const WINDOW_MS = 5000
/** An actor with this share of the calls has been sampled at least five times. A smaller share may be chance. */
const SHARE_MIN = 0.02

interface Window {
  readonly startMs: number
  calls: number
  readonly actors: Map<string, Omit<BusyActor, "callsPerSecond"> & { calls: number }>
}

/**
 * Estimates which actors get the most calls. Each sampled call stands for the inverse of its chance, so its place in a
 * batch makes no difference. A window of n calls takes about 256 × (1 + ln(n / 256)) samples: 3,000 of ten million.
 */
export class ActorSampler {
  #previous: Window | undefined
  #current: Window = { startMs: performance.now(), calls: 0, actors: new Map() }

  count(partition: number, type: string, key: string): void {
    const window = this.#current
    const weight = Math.max(1, ++window.calls / EXACT_CALLS)
    if (Math.random() * weight >= 1) return
    // A client chooses the names in a refused call.
    const name = { type: type.slice(0, ACTOR_KEY_LENGTH_MAX), key: key.slice(0, ACTOR_KEY_LENGTH_MAX) }
    const id = `${name.type}\0${name.key}`
    window.actors.set(id, { ...name, partition, calls: (window.actors.get(id)?.calls ?? 0) + weight })
    this.#rotate()
  }

  /** Returns the busiest actors of the last two windows, busiest first. */
  busiest(): ReadonlyArray<BusyActor> {
    this.#rotate()
    const [previous, current] = [this.#previous, this.#current]
    const actors = new Map(previous?.actors)
    for (const [id, one] of current.actors)
      actors.set(id, { ...one, calls: one.calls + (actors.get(id)?.calls ?? 0) })
    const callsMin = Math.max(2, SHARE_MIN * (current.calls + (previous?.calls ?? 0)))
    const seconds = Math.max(1, (performance.now() - (previous ?? current).startMs) / 1000)
    return [...actors.values()]
      .filter(({ calls }) => calls >= callsMin)
      .toSorted((a, b) => b.calls - a.calls)
      .slice(0, BUSIEST_ACTORS_MAX)
      .map(({ partition, type, key, calls }) => ({ partition, type, key, callsPerSecond: calls / seconds }))
  }

  #rotate(): void {
    const nowMs = performance.now()
    if (nowMs < this.#current.startMs + WINDOW_MS) return
    this.#previous = this.#current
    this.#current = { startMs: nowMs, calls: 0, actors: new Map() }
  }
}
