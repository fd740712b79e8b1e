import { encode } from "@lockstep/core"
import type { CallRecord } from "../cluster/caller.ts"
import type { CallOutput } from "../workloads/workload.ts"

/**
 * The expected result of one command, obtained by replaying all commands one at a time. Also holds the
 * command's position in the log, or in the primary's sequence of writes.
 */
export interface ReferenceExecution {
  readonly seq: number
  readonly index: number
  readonly member: string
  readonly key: string
  /** The expected result: `{ returned }` or `{ threw, data }`. */
  readonly output: CallOutput
}

/**
 * Checks recorded calls against the order of the log, without a search. `executions` maps each call id to its
 * executions in a sequential replay of the log. Returns one message per violation of these rules:
 * - Each result equals the result of the replay at that position.
 * - A call that returned, or was reported to have taken effect, was executed exactly once. A call reported
 *   not to have taken effect was never executed.
 * - Real-time order holds: a call that returned before another started precedes it in the log.
 *
 * Unlike {@link checkLinearizability}, this checker needs the log, so it shares assumptions with the system
 * under test.
 *
 * @example
 * ```ts
 * import { checkLogOrder } from "lockstep/testing"
 *
 * const call = { member: "add", key: "a", args: [2] }
 * const output = { returned: 2 }
 * const violations = checkLogOrder(
 *   [
 *     {
 *       id: "c1/1",
 *       caller: "c1",
 *       client: "c1",
 *       call,
 *       reads: undefined,
 *       calledAtMs: 0,
 *       returnedAtMs: 5,
 *       output,
 *       seq: 1,
 *       errors: [],
 *       failedAtMs: [],
 *       tookEffect: "yes",
 *     },
 *   ],
 *   new Map([["c1/1", [{ seq: 1, index: 0, member: "add", key: "a", output }]]]),
 * )
 * console.log(violations) // []
 * ```
 */
export function checkLogOrder(
  records: ReadonlyArray<CallRecord>,
  executions: ReadonlyMap<string, ReadonlyArray<ReferenceExecution>>,
): ReadonlyArray<string> {
  return [...checkResultsAgainstLog(records, executions), ...checkRealTime(records, executions)]
}

/** Like {@link checkLogOrder}, but does not check real-time order. */
export function checkResultsAgainstLog(
  records: ReadonlyArray<CallRecord>,
  executions: ReadonlyMap<string, ReadonlyArray<ReferenceExecution>>,
): ReadonlyArray<string> {
  return records.flatMap((record) => checkResult(record, executions.get(record.id) ?? []))
}

function checkResult(record: CallRecord, executed: ReadonlyArray<ReferenceExecution>): ReadonlyArray<string> {
  const { id, output, tookEffect } = record
  const [first, second] = executed
  if (second !== undefined)
    return [
      `call ${id} was executed more than once, at positions ${executed.map(({ seq }) => seq).join(" and ")}`,
    ]
  if (first === undefined) {
    if (output !== undefined) return [`call ${id} returned ${show(output)} but was never executed`]
    return tookEffect === "yes"
      ? [`call ${id} was never executed, but the client was told that the call took effect`]
      : []
  }
  if (tookEffect === "no")
    return [
      `call ${id} was executed at position ${first.seq}, but the client was told that the call had no effect`,
    ]
  if (output === undefined) return []
  if (record.seq !== first.seq)
    return [
      `call ${id} was executed at position ${first.seq}, but the client was told position ${record.seq}`,
    ]
  if (encode(output).equals(encode(first.output))) return []
  return [
    `call ${id} (${record.call.member}) returned ${show(output)}, but the correct result at position ${first.seq} is ${show(first.output)}`,
  ]
}

/**
 * Checks that a call that returned before another call started also comes earlier in the log. Visits the
 * calls in order of start time, and tracks the highest log position among the calls that have already
 * returned.
 */
function checkRealTime(
  records: ReadonlyArray<CallRecord>,
  executions: ReadonlyMap<string, ReadonlyArray<ReferenceExecution>>,
): ReadonlyArray<string> {
  const placed = records.flatMap((record) => {
    const [execution] = executions.get(record.id) ?? []
    return execution === undefined || record.returnedAtMs === undefined
      ? []
      : [{ record, position: execution.seq * 1e6 + execution.index, returnedAtMs: record.returnedAtMs }]
  })
  const byReturn = placed.toSorted((a, b) => a.returnedAtMs - b.returnedAtMs)
  const wrong: Array<string> = []
  let latest = { position: 0, id: "" }
  let next = 0
  for (const { record, position } of placed.toSorted((a, b) => a.record.calledAtMs - b.record.calledAtMs)) {
    for (
      let done = byReturn[next];
      done !== undefined && done.returnedAtMs < record.calledAtMs;
      done = byReturn[++next]
    )
      if (done.position > latest.position) latest = { position: done.position, id: done.record.id }
    if (position < latest.position)
      wrong.push(
        `call ${record.id} started after call ${latest.id} returned, but the log has the two calls in the opposite order`,
      )
  }
  return wrong
}

function show(value: unknown): string {
  const text =
    JSON.stringify(value, (_, item: unknown) => (typeof item === "bigint" ? `${item}n` : item)) ?? "nothing"
  return text.length <= 200 ? text : `${text.slice(0, 200)}…`
}
