import { encodeSettled, failureOutcome } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import type { EffectInput } from "@lockstep/replication"
import type { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"
import type { EffectRequest, SimulatedEffects } from "../workloads/workload.ts"

export interface EffectRunnerOptions {
  readonly schedule: EventSchedule
  /** Used for effects only, so that they change no other draw of a world. */
  readonly random: Random
  readonly effects: SimulatedEffects | undefined
  readonly isHealed: () => boolean
  readonly count: (fault: string) => void
}

type Ending = Pick<EffectInput, "isFinal" | "outcome">

const DURATION_MEAN_MS = 20
/** Long enough for many slow attempts to be claimed. */
const SLOW_MEAN_MS = 1200

/** Performs the outside effects of one replica. An attempt acts when it starts, and only its result is delayed. */
export class SimulatedEffectRunner {
  readonly #options: EffectRunnerOptions
  /** The function that aborts each running attempt, by the id of its effect. */
  readonly #running = new Map<string, () => void>()

  constructor(options: EffectRunnerOptions) {
    this.#options = options
  }

  /** Calls `done` exactly once, at the latest after the request's timeout. */
  run(request: EffectRequest, done: (input: EffectInput) => void): void {
    const { schedule, random } = this.#options
    const { id, timeoutMs } = request
    const fault = this.#drawFault()
    const controller = new AbortController()
    let hasEnded = false
    const endAfter = (delayMs: number, ending: Ending): void =>
      schedule.after(delayMs, "an effect ends", () => {
        if (hasEnded) return
        hasEnded = true
        if (this.#running.get(id) === abort) this.#running.delete(id)
        done({ _tag: "EffectEnded", id, ...ending })
      })
    const abort = (): void => {
      controller.abort()
      // some effects ignore their signal
      if (random.chance(0.7)) endAfter(1, failure("AbortError"))
    }
    this.#running.set(id, abort)
    const ending = fault === "fails" ? failure("Unavailable") : this.#perform(request, controller.signal)
    const durationMs = random.exponential(fault === "slow" ? SLOW_MEAN_MS : DURATION_MEAN_MS)
    if (fault === "hangs" || durationMs >= timeoutMs) endAfter(timeoutMs, failure("TimedOut"))
    else endAfter(durationMs, ending)
  }

  abort(id: string): void {
    this.#running.get(id)?.()
  }

  #drawFault(): "slow" | "fails" | "hangs" | undefined {
    const { random, effects, isHealed, count } = this.#options
    if (isHealed() || !random.chance(effects?.faultRate ?? 0)) return undefined
    const fault = random.pick(["slow", "fails", "fails", "hangs"] as const)
    count(`effect: ${fault}`)
    return fault
  }

  #perform(request: EffectRequest, signal: AbortSignal): Ending {
    const { effects, random } = this.#options
    if (effects === undefined)
      throw new TypeError(`The workload does not simulate the effect "${request.name}".`)
    try {
      const value = effects.perform(
        request,
        { id: request.id, attempt: request.attempt, signal, inject },
        random,
      )
      return { isFinal: true, outcome: encodeSettled({ value }, undefined, request.form) }
    } catch (error) {
      return {
        isFinal: error instanceof ActorError,
        outcome: encodeSettled({ error }, undefined, request.form),
      }
    }
  }
}

function failure(code: string): Ending {
  return { isFinal: false, outcome: failureOutcome(code, "a simulated attempt has failed") }
}

function inject(): never {
  throw new TypeError("A simulation has no dependencies to inject.")
}
