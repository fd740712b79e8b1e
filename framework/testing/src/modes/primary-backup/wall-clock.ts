import { Random } from "../../scheduler/random.ts"
import type { World } from "../../simulator/world.ts"

/** The wall clocks of two replicas differ by up to this much. */
const SKEW_MS_MAX = 2000

/** A clock that runs faster than simulated time moves in steps, which bounds the firings of a recurring timer. */
const FAST_STEP_MS = 250

/** The clocks stop this long after the callers, so that recurring timers do not keep the replicas from converging. */
const LAST_TIMERS_MS = 10_000

/** The replicas' wall clocks in a run with timers. A replica's protocol and its commands read the same clock. */
export class WallClocks {
  readonly #world: World
  #stopMs = Number.POSITIVE_INFINITY

  constructor(world: World) {
    this.#world = world
  }

  /** Returns the clock of the replica with this index. */
  of(index: number): () => number {
    const { seed, timeRate = 1 } = this.#world.scenario
    const skewMs = new Random(`wall clock ${seed}/${index}`).integer(0, SKEW_MS_MAX)
    return () => {
      const { schedule, isOver } = this.#world
      if (isOver) this.#stopMs = Math.min(this.#stopMs, schedule.nowMs + LAST_TIMERS_MS)
      const nowMs = Math.min(schedule.nowMs, this.#stopMs)
      return skewMs + Math.floor((timeRate > 1 ? nowMs - (nowMs % FAST_STEP_MS) : nowMs) * timeRate)
    }
  }
}
