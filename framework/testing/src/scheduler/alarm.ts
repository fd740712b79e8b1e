import type { EventSchedule } from "./schedule.ts"

/** A timer that rings once, at the earliest of the times that it was set to. */
export class Alarm {
  readonly #schedule: EventSchedule
  readonly #label: string
  readonly #ring: () => void
  #atMs = Number.POSITIVE_INFINITY

  constructor(schedule: EventSchedule, label: string, ring: () => void) {
    this.#schedule = schedule
    this.#label = label
    this.#ring = ring
  }

  set(atMs: number): void {
    if (atMs >= this.#atMs) return
    this.#atMs = atMs
    this.#schedule.after(atMs - this.#schedule.nowMs, this.#label, () => {
      if (atMs !== this.#atMs) return
      this.#atMs = Number.POSITIVE_INFINITY
      this.#ring()
    })
  }
}
