import { define } from "@lockstep/actor"
import { encodeShared } from "@lockstep/core"
import type { CallRecord } from "../../cluster/caller.ts"
import { isAccount, isView, type View } from "../../crdt/deeds.ts"
import type { World } from "../../simulator/world.ts"

/** Virtual time allowed for the final queries. */
const LAST_LOOK_MS = 30_000

/** A completed call and the ids of the writes that it saw in its actor. */
export interface Sight {
  readonly record: CallRecord
  readonly saw: ReadonlySet<string>
  /** Id of the call's own write, if the call is a command that wrote. */
  readonly deed?: string
  /** The actor's value, if the call only read it. */
  readonly value?: View["value"]
}

/** Extracts an observation from each call that returned a report. */
export function sightsOf(records: ReadonlyArray<CallRecord>): ReadonlyArray<Sight> {
  return records.flatMap((record) => {
    const told =
      record.output !== undefined && "returned" in record.output ? record.output.returned : undefined
    return isAccount(told) || isView(told) ? { record, ...told, saw: new Set(told.saw) } : []
  })
}

/**
 * Queries every actor from a restarted client. Maps each key to its report, or to undefined if the query got
 * no reply.
 */
export function lastLook({
  schedule,
  workload,
  records,
  clients: [client],
}: World): ReadonlyMap<string, View | undefined> {
  const views = new Map<string, View | undefined>(records.map(({ call }) => [call.key, undefined]))
  const look = {
    type: define(workload.actorClass).type,
    member: "look",
    args: encodeShared([]),
    reads: "eventual",
  } as const
  let open = views.size
  const ask = (key: string): void =>
    client?.invoke({ id: `the last look at ${key}`, key, ...look }, (settlement) => {
      if (settlement._tag !== "Settled") return ask(key) // retry: slow queries can time out
      const { outcome } = settlement
      if (outcome._tag === "Returned" && isView(outcome.value)) views.set(key, outcome.value)
      open--
    })
  client?.crash()
  for (const key of views.keys()) ask(key)
  schedule.run(schedule.nowMs + LAST_LOOK_MS, () => open === 0)
  return views
}
