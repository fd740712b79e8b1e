/**
 * A length of time: a number of milliseconds, or a number and a unit, such as `"10 minutes"` or `"1.5h"`. The
 * units are milliseconds, seconds, minutes, hours, days and weeks. A day has 24 hours.
 */
export type Duration = number | `${number}${"" | " "}${DurationUnit}`

type DurationUnit =
  | "ms"
  | "s"
  | "min"
  | "h"
  | "d"
  | `${"millisecond" | "second" | "minute" | "hour" | "day" | "week"}${"" | "s"}`

/** Returns a duration in whole milliseconds, rounded up. Returns undefined if the value is not a duration. */
export function millisecondsOf(duration: unknown): number | undefined {
  const ms = Math.ceil(typeof duration === "number" ? duration : parse(duration))
  return Math.abs(ms) <= TIME_MS_MAX ? ms : undefined
}

/** The latest time that a Date can hold. */
export const TIME_MS_MAX = 8.64e15

export const DURATION_HINT =
  'a number of milliseconds, or a text such as "10 minutes" (with seconds, minutes, hours, days or weeks)'

function parse(text: unknown): number {
  if (typeof text !== "string") return Number.NaN
  const [, amount, unit = ""] = /^(-?[\d.]+(?:e[+-]?\d+)?)\s*([a-z]+)$/.exec(text.trim().toLowerCase()) ?? []
  return Number(amount) * (UNITS.find(([name]) => name.test(unit))?.[1] ?? Number.NaN)
}

const UNITS: ReadonlyArray<readonly [RegExp, number]> = [
  [/^(ms|millis|milliseconds?)$/, 1],
  [/^(s|secs?|seconds?)$/, 1000],
  [/^(mins?|minutes?)$/, 60_000],
  [/^(h|hrs?|hours?)$/, 3_600_000],
  [/^(d|days?)$/, 86_400_000],
  [/^(w|weeks?)$/, 604_800_000],
]
