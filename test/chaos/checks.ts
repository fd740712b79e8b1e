import {
  checkLinearizability,
  checkTail,
  listModel,
  type MethodOutput,
  type Operation,
  registerModel,
  type SequentialModel,
} from "@lockstep/testing"
import type { LogWatch } from "./log-watch.ts"
import type { Act, Workload } from "./workload.ts"
import type { Site } from "./site.ts"

/** A rule and its violations. */
export interface Check {
  readonly rule: string
  /** The amount of data that was checked. */
  readonly judged: string
  readonly broken: ReadonlyArray<string>
}

export type History = ReadonlyArray<Operation<Act, MethodOutput>>

/**
 * Checks that each operation on each key could have taken effect at one instant between its call and its
 * return.
 */
export function linearizable(history: History): Check {
  const broken: Array<string> = []
  let steps = 0
  const keys = Map.groupBy(history, ({ key }) => key)
  for (const [key, operations] of keys) {
    const model: SequentialModel<unknown> = key.startsWith("list") ? listModel : registerModel
    const verdict = checkLinearizability<unknown, unknown, unknown>(operations, model)
    if (verdict._tag === "Linearizable") steps += verdict.steps
    else if (verdict._tag === "OutOfSteps")
      broken.push(`${key} could not be checked within ${verdict.steps} steps`)
    else broken.push(`${key} is not linearizable; stuck at ${JSON.stringify(verdict.stuck)}`)
  }
  const judged = `${history.length} operations of ${keys.size} keys in ${steps} steps`
  return { rule: "every history is linearizable", judged, broken }
}

/**
 * Checks that every acknowledged entry, except those in `lost`, is in its list once, at its returned
 * position. No entry may be duplicated, refused or never written.
 */
export function exactlyOnce(
  history: History,
  refused: Workload["refused"],
  lost: ReadonlySet<number> = new Set(),
): Check {
  const broken: Array<string> = []
  const recorded = history.filter(({ input: [member] }) => member === "append")
  const lists = lastLists(history)
  for (const { key, input, output } of recorded) {
    const id = Number(input[1])
    if (output === undefined || !("returned" in output) || lost.has(id)) continue
    if (lists.get(key)?.[Number(output.returned) - 1] !== id)
      broken.push(`${id} was acknowledged as entry ${String(output.returned)} of ${key}, but is not there`)
  }
  const known = new Set(recorded.map(({ key, input }) => `${key} ${input[1]}`))
  const denied = new Set(refused.map(({ key, input }) => `${key} ${input[1]}`))
  let entries = 0
  for (const [key, ids] of lists) {
    entries += ids.length
    if (new Set(ids).size < ids.length) broken.push(`${key} holds an entry twice`)
    for (const id of ids) {
      if (denied.has(`${key} ${id}`)) broken.push(`${id} was refused, and is in ${key}`)
      else if (!known.has(`${key} ${id}`)) broken.push(`${id} is in ${key}, but no caller appended it`)
    }
  }
  const judged = `${entries} entries in ${lists.size} lists, ${refused.length} refused calls`
  return { rule: "every acknowledged entry exists exactly once", judged, broken }
}

/** Returns each list's content at the final read. */
export function lastLists(history: History): ReadonlyMap<string, ReadonlyArray<number>> {
  const last = history.filter(({ key, client }) => client === "last-reader" && key.startsWith("list"))
  return new Map(last.map(({ key, output }) => [key, listOf(output)]))
}

/**
 * Checks that all correct replicas have applied the whole log, with the same chain. Checkpoints compare their
 * states: a replica that differs halts.
 */
export async function equalReplicas(site: Site): Promise<Check> {
  const rule = "correct replicas are equal"
  try {
    const { applied, durable, chain } = await site.agreement(site.correct)
    const checkpoint = durable === 0 ? "no checkpoint" : `a checkpoint at ${durable}`
    const judged = `${site.correct.length} replicas at ${applied}, chain ${chain.slice(0, 12)}, ${checkpoint}`
    return { rule, judged, broken: [] }
  } catch (cause) {
    return { rule, judged: `${site.correct.length} replicas`, broken: [String(cause)] }
  }
}

/** Checks that only the lying replica was ever outvoted. */
export function onlyTheLiarDissents(site: Site): Check {
  const dissents = new Map<string, number>()
  for (const { counts } of site.clients)
    for (const [replica, count] of counts.dissents)
      dissents.set(replica, (dissents.get(replica) ?? 0) + count)
  const broken = [...dissents]
    .filter(([replica]) => replica !== site.liar)
    .map(([replica, count]) => `${replica} was outvoted ${count} times`)
  const lies = dissents.get(site.liar ?? "") ?? 0
  if (site.liar !== undefined && lies === 0) broken.push(`${site.liar} lied, but was never outvoted`)
  const matched = site.clients.reduce((sum, { counts }) => sum + counts.matched, 0)
  const again =
    site.liar === undefined ? "" : ` by ${site.liar}, which was restarted ${site.liarRestarts} times`
  const judged = `${matched} matching votes, ${lies} lies${again}`
  return { rule: "only the lying replica is outvoted", judged, broken }
}

export function everyoneIsServed(answered: ReadonlyMap<string, number>, wanted: number): Check {
  const callers = [...answered].map(([caller, count]) => ({ caller, answered: count, wanted }))
  return {
    rule: "every caller is served after the last fault",
    judged: `${callers.length} callers, ${wanted} calls each`,
    broken: checkTail(callers),
  }
}

/** Checks that enough calls succeeded during faults. A run with hardly any proves nothing. */
export function floor(run: { readonly during: number; readonly episodes: number }): Check {
  const wanted = run.episodes * 10
  return {
    rule: "callers are served while faults last",
    judged: `${run.during} answers in ${run.episodes} episodes`,
    broken: run.during < wanted ? [`only ${run.during} of at least ${wanted} answers`] : [],
  }
}

/** Checks that every client was served during faults, whichever server it is connected to. */
export function everyClientIsServed(during: ReadonlyMap<string, number>, episodes: number): Check {
  const wanted = episodes * 3
  return {
    rule: "every client is served while faults last",
    judged: [...during].map(([client, count]) => `${client} ${count}`).join(", "),
    broken: [...during]
      .filter(([, count]) => count < wanted)
      .map(([client, count]) => `${client} had only ${count} of at least ${wanted} answers`),
  }
}

/**
 * The limit on log entries: many times what a truncation leaves, but a small part of a run of several
 * minutes.
 */
const LOG_ENTRIES_MAX = 12_000

/** Checks that the log is truncated, and does not grow with the run. */
export function truncated(run: {
  readonly logWatch: Pick<LogWatch, "entries" | "entriesMax" | "firstSeq" | "truncations">
}): Check {
  const { entries, entriesMax, firstSeq, truncations } = run.logWatch
  const broken: Array<string> = []
  if (entriesMax > LOG_ENTRIES_MAX)
    broken.push(`the log held ${entriesMax} entries, more than ${LOG_ENTRIES_MAX}`)
  if (truncations === 0) broken.push("the log was never truncated")
  const judged = `starts at ${firstSeq} after ${truncations} truncations, holds ${entries} entries, peak ${entriesMax}`
  return { rule: "the log is truncated, and stays short", judged, broken }
}

/**
 * Checks that a correct replica stops only if it must, and is then restarted, and that its state is never
 * outvoted.
 */
export function stoppedForAReason({ events, restarts }: Pick<Site, "events" | "restarts">): Check {
  const { halted = 0, failed = 0, diverged = 0 } = events
  const excused = [...restarts.values()].reduce((sum, times) => sum + times, 0)
  const broken: Array<string> = []
  if (halted + failed > excused)
    broken.push(
      `correct replicas stopped ${halted + failed} times, of which a damaged disk explains ${excused}`,
    )
  if (diverged > 0) broken.push(`correct replicas were outvoted ${diverged} times`)
  const judged = `${excused} stops because of damaged disks: ${JSON.stringify(Object.fromEntries(restarts))}`
  return { rule: "correct replicas stop only for a damaged disk", judged, broken }
}

export function explained(unexplained: ReadonlyArray<string>, retried: number): Check {
  return {
    rule: "every error is explained by the faults",
    judged: `${retried} retries of undecided calls`,
    broken: unexplained,
  }
}

function listOf(output: MethodOutput | undefined): ReadonlyArray<number> {
  const returned = output !== undefined && "returned" in output ? output.returned : []
  return Array.isArray(returned) ? returned.map(Number) : []
}
