import { define } from "@lockstep/actor"
import { encodeShared } from "@lockstep/core"
import type { CallRecord } from "../../cluster/caller.ts"
import { isAccount, isView, type View } from "../../crdt/deeds.ts"
import type { World } from "../../simulator/world.ts"

/** How long the last queries may take, virtual milliseconds. */
const LAST_LOOK_MS = 30_000

/** A call, and the deeds that it found in its actor. */
export interface Sight {
  readonly record: CallRecord
  readonly saw: ReadonlySet<string>
  /** Of a command: its own. */
  readonly deed?: string
  /** Of a query. */
  readonly value?: View["value"]
}

/** Of the calls that were answered. */
export function sightsOf(records: ReadonlyArray<CallRecord>): ReadonlyArray<Sight> {
  return records.flatMap((record) => {
    const told =
      record.output !== undefined && "returned" in record.output ? record.output.returned : undefined
    return isAccount(told) || isView(told) ? { record, ...told, saw: new Set(told.saw) } : []
  })
}

/** Another process asks for each actor; undefined where it is not answered. */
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
      if (settlement._tag !== "Settled") return ask(key) // some queries take long
      const { outcome } = settlement
      if (outcome._tag === "Returned" && isView(outcome.value)) views.set(key, outcome.value)
      open--
    })
  client?.crash()
  for (const key of views.keys()) ask(key)
  schedule.run(schedule.nowMs + LAST_LOOK_MS, () => open === 0)
  return views
}
