import { inspect } from "node:util"
import { referenceOf } from "./judgement.ts"
import type { StateMachineRun } from "./run.ts"

/** Calls that are told, at most: the last ones. */
const CALLS_MAX = 12

/** What led to a failure, for the author of a class: the calls of an actor in the order of the log, and what it had come to. */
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
  const omitted = led.length > CALLS_MAX ? [`… ${led.length - CALLS_MAX} calls before`] : []
  const state = referenceOf(run, seq).actorOf(key ?? "")
  const lies = run.world.scenario.liars.map(
    ({ replica, lies: told }) => `r${replica} lies: ${told.join(", ") || "wrong state"}`,
  )
  return [
    ...lies,
    ...omitted,
    ...lines,
    `then ${JSON.stringify(key)} is ${shown(state)}, on every replica that is right`,
  ]
}

function shown(value: unknown): string {
  return inspect(value, { depth: 4, breakLength: 100 })
}
