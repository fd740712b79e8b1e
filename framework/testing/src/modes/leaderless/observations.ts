import { defineActor } from "@lockstep/actor"
import { encodeIntoSharedBuffer } from "@lockstep/core"
import type { CallRecord } from "../../cluster/caller.ts"
import {
  isCrdtWorkloadCommandResult,
  isCrdtWorkloadQueryResult,
  type CrdtWorkloadQueryResult,
} from "../../crdt/write-ops.ts"
import type { World } from "../../simulator/world.ts"

/** Virtual time allowed for the final queries. */
const FINAL_QUERY_TIMEOUT_MS = 30_000

/** A completed call, with the ids of the writes that the actor's state contained when the call ran. */
export interface CallWithSeenWrites {
  readonly record: CallRecord
  readonly saw: ReadonlySet<string>
  /** Id of the call's own write, if the call is a command that wrote. */
  readonly deed?: string
  /**
   * The actor's value as the call returned it. Set only for calls that read the actor without changing it.
   */
  readonly value?: CrdtWorkloadQueryResult["value"]
}

/**
 * Returns one {@link CallWithSeenWrites} for each call whose result lists the writes that the call saw. Skips
 * all other calls.
 */
export function extractWritesSeenByCalls(
  records: ReadonlyArray<CallRecord>,
): ReadonlyArray<CallWithSeenWrites> {
  return records.flatMap((record) => {
    const result =
      record.output !== undefined && "returned" in record.output ? record.output.returned : undefined
    return isCrdtWorkloadCommandResult(result) || isCrdtWorkloadQueryResult(result)
      ? { record, ...result, saw: new Set(result.saw) }
      : []
  })
}

/**
 * Restarts a client and queries every actor from it. Returns the query result for each actor key, or
 * undefined for a key whose query got no reply.
 */
export function runFinalQueries({
  schedule,
  workload,
  records,
  clients: [client],
}: World): ReadonlyMap<string, CrdtWorkloadQueryResult | undefined> {
  const views = new Map<string, CrdtWorkloadQueryResult | undefined>(
    records.map(({ call }) => [call.key, undefined]),
  )
  const look = {
    type: defineActor(workload.actorClass).type,
    member: "look",
    args: encodeIntoSharedBuffer([]),
    reads: "eventual",
  } as const
  let open = views.size
  const sendQuery = (key: string): void =>
    client?.invoke({ id: `the last look at ${key}`, key, ...look }, (settlement) => {
      if (settlement._tag !== "Settled") return sendQuery(key) // retry: slow queries can time out
      const { outcome } = settlement
      if (outcome._tag === "Returned" && isCrdtWorkloadQueryResult(outcome.value))
        views.set(key, outcome.value)
      open--
    })
  client?.crash()
  for (const key of views.keys()) sendQuery(key)
  schedule.run(schedule.nowMs + FINAL_QUERY_TIMEOUT_MS, () => open === 0)
  return views
}
