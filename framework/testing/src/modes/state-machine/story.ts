import { inspect } from "node:util"
import { referenceOf } from "./judgement.ts"
import type { StateMachineRun } from "./run.ts"

/** Only this many of the most recent calls are shown. */
const CALLS_MAX = 12

/**
 * Explains a failure to the author of a class: lists the affected actor's calls in log order, and its
 * resulting state.
 */
export function storyOf(run: StateMachineRun): ReadonlyArray<string> {
  const reference = referenceOf(run)
  const [broken] = reference.broken
  const calls = new Map(run.world.records.map((record) => [record.id, record]))
  const all = [...reference.executions]
    .flatMap(([id, executions]) => executions.map((execution) => ({ id, ...execution })))
    .toSorted((a, b) => a.seq - b.seq || a.index - b.index)
  const { key, seq = Number.POSITIVE_INFINITY } = broken ?? { key: all.at(-1)?.key }
  const led = all.filter((execution) => execution.key === key && execution.seq <= seq)
  const lines = led.slice(-CALLS_MAX).map(({ id, seq: at, member, output }) => {
    const args = calls.get(id)?.call.args.map(shown).join(", ") ?? "…"
    const came = "threw" in output ? `threw ${output.threw}` : shown(output.returned)
    return `entry ${at}: ${member}(${args}) → ${came}`
  })
  const omitted = led.length > CALLS_MAX ? [`… ${led.length - CALLS_MAX} earlier calls`] : []
  const state = referenceOf(run, seq).actorOf(key ?? "")
  const lies = run.world.scenario.liars.map(
    ({ replica, lies: told }) => `r${replica} lies: ${told.join(", ") || "wrong state"}`,
  )
  return [
    ...lies,
    ...omitted,
    ...lines,
    `resulting state of ${JSON.stringify(key)} on every correct replica: ${shown(state)}`,
  ]
}

function shown(value: unknown): string {
  return inspect(value, { depth: 4, breakLength: 100 })
}
