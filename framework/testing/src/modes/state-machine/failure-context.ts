import { inspect } from "node:util"
import { replayLogOnReferenceExecutor } from "./checks.ts"
import type { StateMachineRun } from "./run.ts"

/** Maximum number of calls that a failure description lists. Older calls are omitted. */
const CALLS_MAX = 12

/**
 * Explains a failure to the author of a class: lists the affected actor's calls in log order, and its
 * resulting state.
 */
export function describeCallsBeforeFailure(run: StateMachineRun): ReadonlyArray<string> {
  const reference = replayLogOnReferenceExecutor(run)
  const failedHandler = reference.steps.find(
    ({ sender, output }) =>
      sender !== undefined &&
      "threw" in output &&
      run.world.workload.allowedDeadLetters?.has(output.threw) !== true,
  )
  const actor = reference.broken[0] ??
    failedHandler ??
    reference.steps.find(({ isRefused }) => isRefused) ??
    reference.steps.at(-1) ?? { type: "", key: "", seq: 0 }
  const { type, key, seq } = actor
  const preceding = reference.steps.filter(
    (step) => step.type === type && step.key === key && step.seq <= seq,
  )
  const lines = preceding.slice(-CALLS_MAX).map(({ seq: at, member, args, sender, output }) => {
    const result = "threw" in output ? `threw ${output.threw}` : formatValue(output.returned)
    const origin = sender === undefined ? "" : `, sent by ${sender}`
    return `entry ${at}: ${member}(${args().map(formatValue).join(", ")})${origin} → ${result}`
  })
  const omitted = preceding.length > CALLS_MAX ? [`… ${preceding.length - CALLS_MAX} earlier calls`] : []
  const state = replayLogOnReferenceExecutor(run, seq).actorOf(actor)
  const lies = run.world.scenario.liars.map(
    ({ replica, lies: told }) => `r${replica} lies: ${told.join(", ") || "wrong state"}`,
  )
  return [
    ...lies,
    ...omitted,
    ...lines,
    `state of actor ${JSON.stringify(key)} on every correct replica after these commands: ${formatValue(state)}`,
  ]
}

function formatValue(value: unknown): string {
  return inspect(value, { depth: 4, breakLength: 100 })
}
