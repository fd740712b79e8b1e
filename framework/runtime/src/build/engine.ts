import { hasInspector } from "@lockstep/actor"
import { digest } from "@lockstep/core"

/**
 * Returns the versions of the JavaScript engine's components and a fingerprint of its `Math` results.
 * Replicas compare these, because two engine releases can produce different results, for example when they
 * compute `1.1 ** 77` or format a date.
 */
export function describeEngine(): ReadonlyMap<string, string> {
  const versions: Readonly<Record<string, string | undefined>> = process.versions
  const sample = MATH_SAMPLES.map((compute) => compute().toString()).join()
  return new Map([
    ...ENGINE_COMPONENTS.map(([name, part]) => [name, versions[part] ?? "none"] as const),
    ["Math", digest(Buffer.from(sample)).slice(0, 8)] as const,
    // A workflow is cancelled differently without it.
    ...(hasInspector() ? [] : [["inspector", "none"] as const]),
  ])
}

/** Display name and `process.versions` key of each component. An engine may be built without some of them. */
const ENGINE_COMPONENTS = [
  ["Node", "node"],
  ["V8", "v8"],
  ["ICU", "icu"],
  ["CLDR", "cldr"],
  ["Unicode", "unicode"],
  ["time zones", "tz"],
] as const

/** Computations whose last digits ECMAScript leaves unspecified, so they can vary by engine or CPU. */
const MATH_SAMPLES: ReadonlyArray<() => number> = [
  () => 10 ** -5,
  () => 1.1 ** 77,
  () => Math.exp(1.3),
  () => Math.log(7.1),
  () => Math.sin(1e6),
  () => Math.cos(0.7),
  () => Math.tan(2.9),
  () => Math.sinh(1.7),
  () => Math.cbrt(5.3),
  () => Math.atan2(3.1, 7.7),
  () => Math.hypot(1.1, 2.3, 3.7),
]
