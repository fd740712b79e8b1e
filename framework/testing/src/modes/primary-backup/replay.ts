import { type ActorDefinition, wake } from "@lockstep/actor"
import { ActorError, type Canonical, decode, decodeOutcomes, encode, type Outcome } from "@lockstep/core"
import { callAtomically } from "../../checkers/atomically.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import type { Page } from "./chronicle.ts"
import type { Execution } from "../../checkers/order.ts"
import type { Output, Workload, WorkloadCall } from "../../workloads/workload.ts"

/** What a history came to, and what it should have. */
export interface Replayed {
  /** By the id of the call: where it stands, and what its record says that it came to; of a query, what it would come to there. */
  readonly executions: ReadonlyMap<string, ReadonlyArray<Execution>>
  /** Records whose outcomes are not those of their commands, one after the other. */
  readonly wrong: ReadonlyArray<string>
  /** The first command after which an invariant of the class did not hold, by the name of that. */
  readonly broken: ReadonlyMap<string, string>
}

/** The commands of a record with what they came to; those that were postponed stand in a later one. */
export function executedIn({ position, traces, count, outcomes }: Page["record"]): ReadonlyArray<{
  readonly id: string
  readonly index: number
  readonly outcome: Outcome
}> {
  return decodeOutcomes(outcomes, count).flatMap((outcome, index) =>
    outcome._tag === "Refused" && outcome.reason === "Postponed"
      ? []
      : [{ id: traces[index] ?? `${position}/${index}`, index, outcome }],
  )
}

export interface ReplayOptions {
  readonly records: ReadonlyArray<CallRecord>
  readonly definition: ActorDefinition
  readonly invariants: Workload["invariants"]
}

/** Queries stand behind everything else at their position. */
const QUERY_INDEX = 100_000

/**
 * Does everything once more that stands in a history with a single primary, one call at a time, on objects of its own. Calls that look at the world
 * are believed: nobody can say what they should have seen. So are the others of their batch on the same actor, and its record says what that came to.
 */
export function replay(history: ReadonlyArray<Pick<Page, "record">>, of: ReplayOptions): Replayed {
  const { definition, invariants } = of
  const broken = new Map<string, string>()
  const calls = new Map(of.records.map(({ id, call }) => [id, call]))
  const queries = Map.groupBy(
    of.records.filter(({ reads, output }) => reads !== undefined && output !== undefined),
    ({ seq }) => seq ?? 0,
  )
  const executions = new Map<string, ReadonlyArray<Execution>>()
  const wrong: Array<string> = []
  const actors = new Map<string, object>()
  const perform = (call: WorkloadCall, told: Output | undefined): Output | undefined => {
    const actor = actors.get(call.key) ?? new definition.actorClass()
    actors.set(call.key, actor)
    const member = definition.members.get(call.member)
    if (member === undefined || looksAtWorld(call, definition)) return told
    const args = decode(encode(call.args)) as Array<Canonical> // a list, as it was; the actor may keep it
    return outputOf(() => callAtomically(definition, member, actor, args))
  }
  const note = (id: string, execution: Execution): void =>
    void executions.set(id, [...(executions.get(id) ?? []), execution])
  const query = (position: number): void => {
    for (const { id, call, output } of queries.get(position) ?? []) {
      const right = perform(call, output)
      if (right !== undefined) note(id, { seq: position, index: QUERY_INDEX, ...call, output: right })
    }
  }
  query(0)
  for (const { record } of history) {
    const { position } = record
    const executed = executedIn(record)
    const made = executed.flatMap(({ id }) => calls.get(id) ?? [])
    const believed = new Set(made.filter((call) => looksAtWorld(call, definition)).map(({ key }) => key))
    for (const { key, bytes } of record.rows)
      if (believed.has(key)) actors.set(key, wake(definition, bytes).actor)
    for (const { id, index, outcome } of executed) {
      const call = calls.get(id)
      const told = toldBy(outcome)
      if (call === undefined) {
        wrong.push(`${id} at ${position} was called by nobody`)
        continue
      }
      const right = believed.has(call.key) ? told : perform(call, told)
      if (right === undefined || !encode(right).equals(encode(told)))
        wrong.push(`${id} (${call.member}) at ${position} came to something else`)
      note(id, { seq: position, index, ...call, output: told })
      const actor = actors.get(call.key)
      for (const [name, holds] of invariants)
        if (actor !== undefined && !broken.has(name) && !holds(actor))
          broken.set(name, `does not hold of ${call.key} after ${id} (${call.member}) at ${position}`)
    }
    query(position)
  }
  return { executions, wrong, broken }
}

function looksAtWorld(call: WorkloadCall, definition: ActorDefinition): boolean {
  if (call.idempotencyKey !== undefined) return true // whether it is still remembered, the primary's clock says
  const called = definition.members.get(call.member)
  return called !== undefined && (called.args ?? call.args).length < called.parameters
}

function toldBy(outcome: Outcome): Output {
  if (outcome._tag === "Returned") return { returned: outcome.value }
  if (outcome._tag === "Threw") return { threw: outcome.code, data: outcome.data }
  return { threw: `refused: ${outcome.reason}: ${outcome.detail}` }
}

function outputOf(run: () => unknown): Output {
  try {
    return { returned: decode(encode(run())) }
  } catch (error) {
    if (error instanceof ActorError) return { threw: error.code, data: decode(encode(error.data)) }
    return { threw: error instanceof Error ? error.name : "NonError", data: null }
  }
}
