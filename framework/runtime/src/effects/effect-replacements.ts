import { provide, type Provider } from "@lockstep/actor"
import { type EffectReplacements, REPLACED_EFFECTS } from "./effect-runner.ts"

/** Returns a test's `dependencies`, with its `effects` among them. Throws TypeError for invalid `effects`. */
export function providersOf(options: {
  readonly dependencies?: ReadonlyArray<Provider>
  readonly effects?: EffectReplacements
}): ReadonlyArray<Provider> {
  const { dependencies = [], effects } = options
  if (effects === undefined) return dependencies
  // Any other object would replace nothing, and the test would reach the real system.
  const isPlain =
    Object(effects) === effects && [Object.prototype, null].includes(Object.getPrototypeOf(effects))
  if (!isPlain || Object.values(effects).some((one) => typeof one !== "function"))
    throw new TypeError(
      '`effects` must be a plain object with a function for each name, such as { mail: () => "sent" }.',
    )
  return [provide(REPLACED_EFFECTS, effects)].concat(dependencies)
}
