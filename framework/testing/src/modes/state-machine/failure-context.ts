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
  const [broken] = reference.broken
  const calls = new Map(run.world.records.map((record) => [record.id, record]))
  const all = [...reference.executions]
    .flatMap(([id, executions]) => executions.map((execution) => ({ id, ...execution })))
    .toSorted((a, b) => a.seq - b.seq || a.index - b.index)
  const { key, seq = Number.POSITIVE_INFINITY } = broken ?? { key: all.at(-1)?.key }
  const preceding = all.filter((execution) => execution.key === key && execution.seq <= seq)
  const lines = preceding.slice(-CALLS_MAX).map(({ id, seq: at, member, output }) => {
    const args = calls.get(id)?.call.args.map(formatValue).join(", ") ?? "…"
    const result = "threw" in output ? `threw ${output.threw}` : formatValue(output.returned)
    return `entry ${at}: ${member}(${args}) → ${result}`
  })
  const omitted = preceding.length > CALLS_MAX ? [`… ${preceding.length - CALLS_MAX} earlier calls`] : []
  const state = replayLogOnReferenceExecutor(run, seq).actorOf(key ?? "")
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
