import type { ThrownError } from "@lockstep/runtime"
import type { DetailedStep, RunDetails } from "./run-listing.ts"

/** An exception in a run's code, or in one of its steps. */
export interface RunException {
  /** The method that has thrown, such as `Order("7").checkout`. */
  readonly place: string
  /** The exception's name and message, followed by its stack. */
  readonly stack: string
}

const EXCEPTIONS_MAX = 5
/** A step has the log's time, and an exception that of its replica. */
const CLOCK_SKEW_MS = 1000
/** A busy replica may execute an entry this long after the log has stored it. */
const LAG_MS_MAX = 30_000

/**
 * Returns the different exceptions of a failed or suspended run. Its outcome has only a name, because callers read it.
 * `readRecent` returns the exceptions that the replicas remember, newest first.
 */
export async function findRunExceptions(
  run: RunDetails,
  readRecent: () => Promise<{ readonly errors: ReadonlyArray<ThrownError> }>,
): Promise<ReadonlyArray<RunException>> {
  if (run.state !== "failed" && run.state !== "suspended") return []
  const failed = run.steps.filter(({ error }) => error !== undefined)
  const { errors } = await readRecent()
  const ofSteps = new Set(failed.flatMap((step) => exceptionsOfStep(errors, step, run)))
  const recent = errors.filter((error) => error.id.includes(run.token) || ofSteps.has(error))
  const replayed = run.stack === undefined ? [] : [{ ...run, method: run.workflow, stack: run.stack }]
  const all = [...recent, ...replayed].map((error) => ({ place: placeOf(error), stack: error.stack }))
  const alike = Map.groupBy(all, ({ place, stack }) => `${place} ${stack.split("\n", 1)[0]}`)
  return [...alike.values()].flatMap((same) => same.slice(0, 1)).slice(0, EXCEPTIONS_MAX)
}

/** A called method does not know the run, so its exception is recognised by actor, caller and time. */
function exceptionsOfStep(
  newestFirst: ReadonlyArray<ThrownError>,
  step: DetailedStep,
  run: RunDetails,
): ReadonlyArray<ThrownError> {
  const later = newestFirst.filter(
    (error) =>
      step.target === placeOf(error) &&
      (step.kind === "child" || error.caller.endsWith(`:${run.type}:${run.key}`)) &&
      error.timeMs >= step.startedMs - CLOCK_SKEW_MS,
  )
  const endedMs = step.endedMs ?? Infinity
  const timely = later.filter(({ timeMs }) => timeMs <= endedMs + CLOCK_SKEW_MS)
  return timely.length > 0 ? timely : later.slice(-1).filter(({ timeMs }) => timeMs <= endedMs + LAG_MS_MAX)
}

function placeOf({ type, key, method }: Pick<ThrownError, "type" | "key" | "method">): string {
  return `${type}(${JSON.stringify(key)}).${method}`
}
