import { abandonUserCode, determinismGuard } from "@lockstep/actor"
import {
  replayedExceptionOf,
  type Run,
  type StepDetails,
  stepDetailsOf,
  type WorkflowCode,
} from "@lockstep/replication"
import { formatError } from "./host-event.ts"
import { runWithTimeout } from "./run-with-timeout.ts"

/** @internal Encoded data as Base64, or only its size in bytes if it is over the limit of a report. */
export type ReportedValue = string | number

/** @internal The facts about a step that only operators see. */
export interface StepDetailsReport extends Pick<StepDetails, "condition" | "failures"> {
  readonly args?: ReportedValue
  readonly mismatchedArgs?: ReportedValue
  readonly outcome?: ReportedValue
}

const VALUE_BYTES_MAX = 4096
const CONDITION_LENGTH_MAX = 500
const FAILURES_MAX = 25
const STACK_LENGTH_MAX = 8192
const REPLAY_MS_MAX = 1000

/** Replays a run once, and returns a function that describes each of its steps. */
export function stepDetailsReportsOf(run: Run, code: WorkflowCode): (step: number) => StepDetailsReport {
  const isStuck = run.state === "suspended" && run.detail.startsWith("Stuck: ")
  const all = (isStuck ? undefined : inTime(() => stepDetailsOf(run, code))) ?? stepDetailsOf(run, undefined)
  return (step) => {
    const { args, mismatchedArgs, outcome, condition, failures } = all.get(step) ?? {}
    return {
      ...(args && { args: reportedValueOf(args, VALUE_BYTES_MAX) }),
      ...(mismatchedArgs && { mismatchedArgs: reportedValueOf(mismatchedArgs, VALUE_BYTES_MAX) }),
      ...(outcome && { outcome: reportedValueOf(outcome, VALUE_BYTES_MAX) }),
      ...(condition && {
        condition:
          condition.length > CONDITION_LENGTH_MAX
            ? `${condition.slice(0, CONDITION_LENGTH_MAX)}…`
            : condition,
      }),
      ...(failures && { failures: failures.slice(-FAILURES_MAX) }),
    }
  }
}

/** The history holds only the name of an exception, so its message and stack come from a replay. */
export function replayedStackOf(run: Run, code: WorkflowCode): string | undefined {
  return inTime(() => {
    const exception = replayedExceptionOf(run, code)
    return exception === undefined ? undefined : formatError(exception).slice(0, STACK_LENGTH_MAX)
  })
}

export function reportedValueOf(bytes: Uint8Array, bytesMax: number): ReportedValue {
  return bytes.length > bytesMax ? bytes.length : base64Of(bytes)
}

export function base64Of(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64")
}

/** No voter can skip a replay outside the log, so code that loops is interrupted. Returns undefined then. */
function inTime<Result>(work: () => Result): Result | undefined {
  let result: Result | undefined
  // An interruption runs no `finally` block inside the script, so these two calls restore the guard's state.
  determinismGuard.withoutConsole(() =>
    determinismGuard.silently(() => {
      try {
        result = runWithTimeout(work, REPLAY_MS_MAX)
      } catch (cause) {
        if (Object(cause).code !== "ERR_SCRIPT_EXECUTION_TIMEOUT") throw cause
        abandonUserCode()
      }
    }),
  )
  return result
}
