import { Malformed } from "./bytes.ts"
import type { Schema } from "./schema.ts"

/** The number of calls that one caller may make to a group. */
export interface RateLimit {
  readonly caller: string
  /** Sustained number of calls per second. */
  readonly perSecond: number
  /** Number of calls that the caller may make at once, after a pause. */
  readonly burst: number
}

/** The rate limits of a group. Each partition allows an equal share of each limit. */
export interface GroupRateLimits {
  readonly partitions: number
  /** Sorted by caller. */
  readonly limits: ReadonlyArray<RateLimit>
}

/** One partition's share of a caller's limit: `perSecond` and `burst`, each divided by `partitions`. */
export type RateLimitShare = Pick<RateLimit, "perSecond" | "burst"> & Pick<GroupRateLimits, "partitions">

/** Upper bound on `perSecond` and `burst`. Keeps the arithmetic of a token bucket exact. */
export const RATE_LIMIT_MAX = 10_000_000
/** Maximum number of limited callers in a group. */
export const RATE_LIMITED_CALLERS_MAX = 256

/** Returns a text that is equal for equal lists of limits, such as `batch 200/s (burst 50), shop 10/s`. */
export function describeRateLimits(limits: ReadonlyArray<RateLimit>): string {
  return sortedByCaller(limits)
    .map(({ caller, perSecond, burst }) =>
      burst === perSecond ? `${caller} ${perSecond}/s` : `${caller} ${perSecond}/s (burst ${burst})`,
    )
    .join(", ")
}

/**
 * The pseudo-class that marks a schema as a list of rate limits. No real class name starts with "(". Earlier
 * versions of Lockstep quote this name when they report why they have stopped.
 */
const MARKER = "(Lockstep's rate limits)"
const LIMIT = /^\(rate limit\) ([\w-]{1,32}) ([1-9]\d{0,7})$/

/**
 * Expresses rate limits as a successor of the schema `current` that has extra pseudo-classes.
 *
 * A replica of an earlier version of Lockstep would skip a new kind of log entry, and then execute commands that its
 * peers refuse. It does understand a schema entry, and stops at one that names a class that it lacks.
 */
export function schemaWithRateLimits(current: Schema, { partitions, limits }: GroupRateLimits): Schema {
  const classes = limits.map(
    ({ caller, perSecond, burst }) => [`(rate limit) ${caller} ${burst}`, perSecond] as const,
  )
  return {
    number: current.number + 1,
    versions: new Map([...current.versions, [MARKER, partitions], ...classes]),
  }
}

/**
 * Returns the rate limits that `schemaWithRateLimits` put into a schema, or undefined for an ordinary schema.
 * Throws {@link Malformed} if the limits are invalid.
 */
export function rateLimitsInSchema({ versions }: Schema): GroupRateLimits | undefined {
  const partitions = versions.get(MARKER)
  if (partitions === undefined) return undefined
  const limits = [...versions].flatMap(([name, perSecond]) => {
    const [, caller, burst] = LIMIT.exec(name) ?? []
    return caller === undefined ? [] : [{ caller, perSecond, burst: Number(burst) }]
  })
  return checkedRateLimits({ partitions, limits })
}

/** Returns the limits, sorted by caller. Throws {@link Malformed} if a number or a name is invalid. */
export function checkedRateLimits({ partitions, limits }: GroupRateLimits): GroupRateLimits {
  const numbers = limits.flatMap(({ perSecond, burst }) => [perSecond, burst])
  if (![partitions, ...numbers].every((n) => Number.isInteger(n) && n >= 1 && n <= RATE_LIMIT_MAX))
    throw new Malformed(`each number of a rate limit must be a whole number from 1 to ${RATE_LIMIT_MAX}`)
  const callers = new Set(limits.map(({ caller }) => caller).filter((name) => /^[\w-]{1,32}$/.test(name)))
  if (callers.size < limits.length || callers.size > RATE_LIMITED_CALLERS_MAX)
    throw new Malformed(`rate limits must have at most ${RATE_LIMITED_CALLERS_MAX} valid, distinct callers`)
  return { partitions, limits: sortedByCaller(limits) }
}

function sortedByCaller(limits: ReadonlyArray<RateLimit>): ReadonlyArray<RateLimit> {
  return limits.toSorted((a, b) => (a.caller < b.caller ? -1 : 1))
}
