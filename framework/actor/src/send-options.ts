import { InvalidArgument, inheritsFromDate } from "@lockstep/core"
import { type Duration, DURATION_HINT, millisecondsOf, TIME_MS_MAX } from "./duration.ts"
import type { TimerSchedule } from "./messaging.ts"

// Replicas vote on this file's error messages if a command catches and returns them. Change these texts only
// with `SEMANTICS_VERSION`.

/** Options for `context.send()`, which turn the message into a timer. */
export interface SendOptions {
  /** The delay, counted from `context.now`. */
  readonly after?: Duration | undefined
  /** The due time, as a Date or in milliseconds since the Unix epoch. A time in the past is due at once. */
  readonly at?: Date | number | undefined
  /**
   * Repeats the message with this period, which must be at least 100 ms. Needs a `name`. Without `after` and
   * `at`, the first message is due after one period.
   */
  readonly every?: Duration | undefined
  /**
   * Identifies the timer among those of the sending actor, for `context.cancel()`. A timer replaces an earlier
   * one with the same name. Must be 1 to 128 characters.
   */
  readonly name?: string | undefined
}

const PERIOD_MS_MIN = 100
const NAME_LENGTH_MAX = 128

/** Returns the timer that the options describe, or undefined if they describe none. Throws InvalidArgument. */
export function scheduleOf(target: string, options: SendOptions, nowMs: number): TimerSchedule | undefined {
  const { after, at, every, name, ...rest } = options
  const fail = (problem: string): never => {
    throw new InvalidArgument(target, problem)
  }
  const lengthOf = (option: string, value: unknown): number =>
    millisecondsOf(value) ?? fail(`\`${option}\` must be ${DURATION_HINT}, got ${describe(value)}`)
  const [unknown] = Object.keys(rest)
  if (unknown !== undefined) fail(`context.send() has no option \`${unknown}\`. Use after, at, every or name`)
  if ((after ?? at ?? every ?? name) === undefined) return undefined
  if (after !== undefined && at !== undefined) fail("a timer takes `after` or `at`, not both")
  if (name !== undefined) checkTimerName(target, name)
  else if (every !== undefined) fail("a timer with `every` needs a `name`, so that it can be cancelled")
  const everyMs = every === undefined ? 0 : lengthOf("every", every)
  if (every !== undefined && everyMs < PERIOD_MS_MIN)
    fail(`\`every\` must be at least ${PERIOD_MS_MIN} ms, got ${everyMs} ms`)
  const dueMs =
    at === undefined
      ? nowMs + (after === undefined ? everyMs : lengthOf("after", after))
      : (timeOf(at) ??
        fail(`\`at\` must be a Date or milliseconds since the Unix epoch, got ${describe(at)}`))
  return { dueMs: Math.min(Math.max(0, Math.ceil(dueMs)), TIME_MS_MAX), everyMs, name: name ?? "" }
}

/** Throws InvalidArgument unless `name` is a valid name for a timer. */
export function checkTimerName(target: string, name: unknown): void {
  if (typeof name !== "string" || name === "" || name.length > NAME_LENGTH_MAX || !name.isWellFormed())
    throw new InvalidArgument(
      target,
      `a timer's name must be a well-formed string of 1 to ${NAME_LENGTH_MAX} characters, got ${describe(name)}`,
    )
}

function timeOf(at: unknown): number | undefined {
  const ms = inheritsFromDate(at) ? at.getTime() : at
  return typeof ms === "number" ? millisecondsOf(ms) : undefined
}

function describe(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value.slice(0, 80))
  if (inheritsFromDate(value)) return Number.isNaN(value.getTime()) ? "an invalid Date" : "a Date"
  return typeof value === "number" ? String(value) : `a value of type ${typeof value}`
}
