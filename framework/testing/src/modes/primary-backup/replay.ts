import { type ActorDefinition, wake } from "@lockstep/actor"
import { ActorError, type Canonical, decode, decodeOutcomes, encode, type Outcome } from "@lockstep/core"
import { callAtomically } from "../../checkers/atomically.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import type { Page } from "./chronicle.ts"
import type { Execution } from "../../checkers/order.ts"
import type { Output, Workload, WorkloadCall } from "../../workloads/workload.ts"

/** The result of re-executing a history and comparing it with the recorded outcomes. */
export interface Replayed {
  /**
   * Position and output of each call, by call id. A command has its recorded output; a query has the output
   * expected at its position.
   */
  readonly executions: ReadonlyMap<string, ReadonlyArray<Execution>>
  /** Descriptions of the recorded outcomes that differ from sequential re-execution. */
  readonly wrong: ReadonlyArray<string>
  /** The first violation of each class invariant, by invariant name. */
  readonly broken: ReadonlyMap<string, string>
}

/**
 * Returns the commands of a journal record with their outcomes. Skips postponed commands, which appear in a
 * later record.
 */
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

/** Sorts queries after all commands at the same position. */
const QUERY_INDEX = 100_000

/**
 * Re-executes a primary's history sequentially on fresh actor objects.
 *
 * Nondeterministic calls cannot be verified, so their recorded outcomes are trusted. The same applies to
 * other calls on that actor in the same batch; the actor's state is then loaded from the record.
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
    const args = decode(encode(call.args)) as Array<Canonical> // a copy of the list, as the actor may keep it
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
        wrong.push(`command ${id} at position ${position} was never sent by a client`)
        continue
      }
      const right = believed.has(call.key) ? told : perform(call, told)
      if (right === undefined || !encode(right).equals(encode(told)))
        wrong.push(
          `command ${id} (${call.member}) at position ${position} has a different outcome than in a sequential replay`,
        )
      note(id, { seq: position, index, ...call, output: told })
      const actor = actors.get(call.key)
      for (const [name, holds] of invariants)
        if (actor !== undefined && !broken.has(name) && !holds(actor))
          broken.set(
            name,
            `violated by actor ${call.key} after command ${id} (${call.member}) at position ${position}`,
          )
    }
    query(position)
  }
  return { executions, wrong, broken }
}

function looksAtWorld(call: WorkloadCall, definition: ActorDefinition): boolean {
  if (call.idempotencyKey !== undefined) return true // key expiry depends on the primary's clock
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
