import { type ActorDefinition, decodeActorFromRow, isDeletedRow, isTombstone } from "@lockstep/actor"
import {
  ActorError,
  type CanonicalValue,
  decodeOutcomes,
  encode,
  type Outcome,
  PAGE_TYPE,
  Table,
  tableOf,
  tablesIn,
} from "@lockstep/core"
import { callMethodWithRollback } from "../../checkers/atomically.ts"
import { pageRowIdOf } from "../../checkers/pages.ts"
import type { CallRecord } from "../../cluster/caller.ts"
import type { HistoryNode } from "./history-recorder.ts"
import type { ReferenceExecution } from "../../world-checks/order.ts"
import type { CallOutput, Workload, WorkloadCall } from "../../workloads/workload.ts"
import { bareCopyOf, wireCopyOf } from "../../checkers/value-copies.ts"

/** The result of re-executing a history and comparing it with the recorded outcomes. */
export interface ReplayResult {
  /**
   * The journal position and the output of each call, by call id. For a command, the output is the one that
   * the primary recorded in its journal. For a query, the output is the one that the replay computed at the
   * position that the query read.
   */
  readonly executions: ReadonlyMap<string, ReadonlyArray<ReferenceExecution>>
  /** Descriptions of the recorded outcomes that differ from sequential re-execution. */
  readonly wrong: ReadonlyArray<string>
  /** The first violation of each class invariant, by invariant name. */
  readonly broken: ReadonlyMap<string, string>
}

/**
 * Returns the commands of a journal record with their outcomes. Skips commands whose execution the primary
 * postponed, because a later record holds their real outcome.
 */
export function executedCommandsOfJournalRecord({
  position,
  traces,
  count,
  outcomes,
}: HistoryNode["record"]): ReadonlyArray<{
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

interface ReplayOptions {
  readonly records: ReadonlyArray<CallRecord>
  /** The class that callers call. */
  readonly definition: ActorDefinition
  /** All hosted classes. Only messages reach the others, so the replay checks only their invariants. */
  readonly definitions?: ReadonlyMap<string, ActorDefinition>
  readonly invariants: Workload["invariants"]
  readonly refusals?: Workload["refusals"]
}

/**
 * Sort index for queries. Calls are ordered by journal position, and then by their index within that
 * position. This value is larger than any command's index, so a query sorts after all commands at the same
 * position.
 */
const QUERY_INDEX = 100_000

/**
 * Re-executes the commands in a primary's journal records, in order and on fresh actor objects. Compares each
 * result with the outcome that the primary recorded.
 *
 * Re-execution cannot verify a nondeterministic call. If a journal record contains such a call, the replay
 * skips all of that record's calls to the same actor and trusts their recorded outcomes. The replay then
 * continues from the actor state that is stored in the record. It trusts the states that the handlers of messages
 * have produced in the same way.
 */
export function replayHistory(
  history: ReadonlyArray<Pick<HistoryNode, "record">>,
  of: ReplayOptions,
): ReplayResult {
  const { definition, invariants, records } = of
  const broken = new Map<string, string>()
  const calls = new Map(records.map(({ id, call }) => [id, call]))
  const queries = queriesByPosition(records)
  const executions = new Map<string, ReadonlyArray<ReferenceExecution>>()
  const wrong: Array<string> = []
  const [actors, pages] = [new Map<string, object | undefined>(), new Map<string, Uint8Array>()]
  const perform = (call: WorkloadCall, recorded: CallOutput | undefined): CallOutput | undefined => {
    const actor = actors.get(call.key) ?? new definition.actorClass()
    actors.set(call.key, actor)
    const member = definition.members.get(call.member)
    if (member === undefined || isNondeterministic(call, definition)) return recorded
    const args = wireCopyOf(call.args, definition.values) as Array<CanonicalValue> // a copy of the list, as the actor may keep it
    return outputOf(definition, () => callMethodWithRollback(definition, member, actor, args))
  }
  const note = (id: string, execution: ReferenceExecution): void =>
    void executions.set(id, [...(executions.get(id) ?? []), execution])
  const query = (position: number): void => {
    for (const { id, call, output } of queries.get(position) ?? []) {
      const expected = perform(call, output)
      if (expected !== undefined) note(id, { seq: position, index: QUERY_INDEX, ...call, output: expected })
    }
  }
  const checkInvariants = (actor: object | undefined, key: string, cause: string): void => {
    for (const [name, holds] of invariants)
      if (actor !== undefined && !broken.has(name) && !holds(actor))
        broken.set(name, `violated by actor ${key} after ${cause}`)
  }
  query(0)
  for (const { record } of history) {
    const { position } = record
    const executed = executedCommandsOfJournalRecord(record)
    const made = executed.flatMap(({ id }) => calls.get(id) ?? [])
    const trustedKeys = keysOfNondeterministic(made, definition)
    for (const { type, key, actor } of trustedActorsOf(record, trustedKeys, of, pages)) {
      if (record.count === 0) checkInvariants(actor, key, `the messages at position ${position}`)
      if (type === definition.type) actors.set(key, actor)
    }
    for (const { id, index, outcome } of executed) {
      const call = calls.get(id)
      const recorded = recordedOutputOf(outcome, of.refusals?.[call?.member ?? ""])
      if (call === undefined) {
        wrong.push(`command ${id} at position ${position} was never sent by a client`)
        continue
      }
      const expected = trustedKeys.has(call.key) ? recorded : perform(call, recorded)
      const command = `command ${id} (${call.member}) at position ${position}`
      if (expected === undefined || !encode(expected).equals(encode(recorded)))
        wrong.push(`${command} has a different outcome than in a sequential replay`)
      note(id, { seq: position, index, ...call, output: recorded })
      checkInvariants(actors.get(call.key), call.key, command)
    }
    query(position)
  }
  return { executions, wrong, broken }
}

function queriesByPosition(records: ReadonlyArray<CallRecord>): Map<number, Array<CallRecord>> {
  const answered = records.filter(({ reads, output }) => reads !== undefined && output !== undefined)
  return Map.groupBy(answered, ({ seq }) => seq ?? 0)
}

function keysOfNondeterministic(
  calls: ReadonlyArray<WorkloadCall>,
  definition: ActorDefinition,
): Set<string> {
  return new Set(calls.filter((call) => isNondeterministic(call, definition)).map(({ key }) => key))
}

/**
 * Decodes the actors that a record's handlers or nondeterministic calls have left. A deleted one is undefined. Adds the
 * record's pages to `pages`.
 */
function trustedActorsOf(
  { rows, count }: HistoryNode["record"],
  trustedKeys: ReadonlySet<string>,
  { definition, definitions }: ReplayOptions,
  pages: Map<string, Uint8Array>,
): ReadonlyArray<{ readonly type: string; readonly key: string; readonly actor: object | undefined }> {
  for (const { type, id, bytes } of rows) if (type === PAGE_TYPE) pages.set(id, bytes)
  return rows.flatMap(({ type, key, bytes }) => {
    const ofRow = type === definition.type ? definition : definitions?.get(type)
    if (ofRow === undefined || (count > 0 && !trustedKeys.has(key))) return []
    const isGone = isDeletedRow(bytes) || isTombstone(bytes)
    const actor = isGone ? undefined : decodeActorFromRow(ofRow, bytes).actor
    if (actor !== undefined) detachTables(actor, { type, key }, pages)
    return [{ type, key, actor }]
  })
}

/** Copies the entries of a decoded actor's pages into tables that have none. */
function detachTables(
  actor: object,
  name: { readonly type: string; readonly key: string },
  pages: ReadonlyMap<string, Uint8Array>,
): void {
  const read = (tree: number, page: number): Buffer =>
    Buffer.from(pages.get(pageRowIdOf(name, tree, page)) ?? [])
  for (const [field, slot] of tablesIn(actor))
    Reflect.set(actor, field, new Table(tableOf({ ...slot, binding: { read, charge: () => undefined } })))
}

function isNondeterministic(call: WorkloadCall, definition: ActorDefinition): boolean {
  if (call.idempotencyKey !== undefined) return true // key expiry depends on the primary's clock
  const called = definition.members.get(call.member)
  return called !== undefined && (called.args ?? call.args).length < called.parameters
}

function recordedOutputOf(outcome: Outcome, refusal: "always" | "sometimes" | undefined): CallOutput {
  if (outcome._tag === "Refused" && refusal !== undefined) return { returned: undefined }
  if (outcome._tag === "Returned") return { returned: bareCopyOf(outcome.value) }
  if (outcome._tag === "Threw") return { threw: outcome.code, data: bareCopyOf(outcome.data) }
  return { threw: `refused: ${outcome.reason}: ${outcome.detail}` }
}

function outputOf({ values }: ActorDefinition, run: () => unknown): CallOutput {
  try {
    return { returned: bareCopyOf(run(), values) }
  } catch (error) {
    if (error instanceof ActorError) return { threw: error.code, data: bareCopyOf(error.data, values) }
    return { threw: error instanceof Error ? error.name : "NonError", data: null }
  }
}
