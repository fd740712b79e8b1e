import type { EffectAttempt } from "@lockstep/actor"
import type { EffectRequest, SimulatedEffects } from "./workload.ts"
import type { Random } from "../scheduler/random.ts"

/**
 * A function that {@link simulate} calls in place of an outside effect. It returns the result at once, or throws. As in
 * production, an `ActorError` is final, and any other error leads to another attempt.
 */
export type SimulatedEffect = (attempt: EffectAttempt, random: Random) => unknown

/** Calls a user's replacements, and never the effects themselves. */
export class ReplacedEffects implements SimulatedEffects {
  /** The replacements decide which attempts fail. */
  readonly faultRate = 0
  /** Set once an effect has had no usable replacement. A workflow could catch an error of the attempt. */
  mistake: TypeError | undefined
  readonly #replacements: ReadonlyMap<string, SimulatedEffect>

  constructor(replacements: Readonly<Record<string, SimulatedEffect>>) {
    this.#replacements = new Map(Object.entries(replacements))
  }

  perform({ name, origin }: EffectRequest, attempt: EffectAttempt, random: Random): unknown {
    const [replacement, quoted] = [this.#replacements.get(name), JSON.stringify(name)]
    if (typeof replacement !== "function")
      throw (this.mistake ??= new TypeError(
        `${origin.type}.${origin.member} runs the effect ${quoted}, but a simulation has no I/O. Replace it in the options: effects: { ${quoted}: () => result }`,
      ))
    const result = replacement(attempt, random)
    if (!(result instanceof Promise)) return result
    result.catch(() => undefined)
    throw (this.mistake ??= new TypeError(
      `The replacement of the effect ${quoted} returned a promise, but simulate() is synchronous. Return the result itself.`,
    ))
  }
}
