import { RATE_LIMIT_MAX, RATE_LIMITED_CALLERS_MAX, type RateLimit } from "@lockstep/core"
import * as z from "zod"

const RANGE = `a whole number from 1 to ${RATE_LIMIT_MAX}`
const LIMIT_ERROR = `must give the calls per second as ${RANGE}, such as 200, 200/s or { rate: 200/s, burst: 50 }`

function count(pattern: RegExp, error: string): z.ZodType<number, string | number> {
  return z
    .union([z.string().regex(pattern, error), z.int()], error)
    .transform((text) => Number.parseInt(String(text).replaceAll("_", ""), 10))
    .refine((calls) => calls >= 1 && calls <= RATE_LIMIT_MAX, error)
}

const rate = count(/^\s*\d[\d_]*\s*(\/\s*(s|sec|second)\s*)?$/i, LIMIT_ERROR)
const burst = count(/^\s*\d[\d_]*\s*$/, `must be ${RANGE}`).describe(
  "Number of calls that the caller may make at once, after a pause. Default: the rate.",
)

/** The manifest's `rateLimits`. An empty value means none, because deleting the last limit leaves one. */
export const RateLimitsSchema = z
  .preprocess(
    (value) => (value === "" ? {} : value),
    z.record(z.string(), z.union([rate, z.strictObject({ rate, burst: burst.optional() })], LIMIT_ERROR)),
  )
  .optional()
  .describe("Calls per second that a caller may make to each group, by caller. Default: no limits.")

interface LimitedCallers {
  readonly rateLimits?: z.output<typeof RateLimitsSchema>
  readonly callers: ReadonlyArray<string>
  readonly placeOf: (...path: ReadonlyArray<PropertyKey>) => string
}

/** Returns the rate limits that a manifest sets. */
export function rateLimitsOf({
  rateLimits = {},
}: Pick<LimitedCallers, "rateLimits">): ReadonlyArray<RateLimit> {
  return Object.entries(rateLimits).map(([caller, limit]) =>
    typeof limit === "number"
      ? { caller, perSecond: limit, burst: limit }
      : { caller, perSecond: limit.rate, burst: limit.burst ?? limit.rate },
  )
}

/** Yields an error message for each rate limit that names no caller, and one if there are too many limits. */
export function* findRateLimitErrors({
  rateLimits = {},
  callers,
  placeOf,
}: LimitedCallers): Generator<string> {
  const names = Object.keys(rateLimits)
  const known =
    callers.length === 0 ? "the manifest lists no callers" : `expected one of ${callers.join(", ")}`
  for (const name of names.filter((one) => !callers.includes(one)))
    yield `${placeOf("rateLimits", name)}: rateLimits names ${JSON.stringify(name)}, which is not in callers; ${known}`
  if (names.length > RATE_LIMITED_CALLERS_MAX)
    yield `${placeOf("rateLimits")}: rateLimits may list at most ${RATE_LIMITED_CALLERS_MAX} callers`
}
