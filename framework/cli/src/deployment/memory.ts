import type { ActorClass } from "@lockstep/actor"
import { type GroupStatusSnapshot, summariseMessaging } from "@lockstep/operator/readers"
import { DEFAULT_MESSAGING_LIMITS } from "@lockstep/replication"
import { findShortage } from "../manifest/memory.ts"

export const MEMORY_REMEDY =
  "state the replicas' memory in the manifest, as in `memory: 2GiB`, and run lockstep apply, which then sets limits that fit"

interface RunningGroup {
  readonly actors: ReadonlyArray<ActorClass>
  readonly survey: GroupStatusSnapshot
}

/** Describes a running replica whose outboxes could outgrow the heap that it reports. */
export function findRunningShortage(groups: ReadonlyArray<RunningGroup>): string | undefined {
  const reports = groups.flatMap(({ survey }) => survey.replicas)
  const hosted = groups.flatMap(({ actors, survey }) => {
    const [outbox] = summariseMessaging(survey)
    if (outbox === undefined) return []
    const partitions = new Map(survey.replicas.map((one) => [one.replica, one.partitions.length]))
    return { actors, limits: { ...DEFAULT_MESSAGING_LIMITS, ...outbox.settings.limits }, partitions }
  })
  return findShortage(hosted, (name) => reports.find(({ replica }) => replica === name)?.usage.heapBytesMax)
}
