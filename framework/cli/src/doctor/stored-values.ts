import { describeGroup } from "@lockstep/nats"
import {
  downloadLatestSnapshot,
  erasedActorsIn,
  type SurveyedPartition,
  votingPartitionsOf,
} from "@lockstep/operator/earlier"
import { salvageNoticesOf } from "@lockstep/operator/readers"
import { SnapshotFailed } from "@lockstep/runtime"
import type { DoctorObservation } from "./finding.ts"

const SEARCH_MS_MAX = 5000
const NAMED_MAX = 20

/** Finds the values that replicas have salvaged, and the actors that earlier execution rules have erased, or still may. */
export async function checkStoredValues(
  group: Omit<SurveyedPartition, "log">,
): Promise<ReadonlyArray<DoctorObservation>> {
  const { connection, survey } = group
  const [partitions, found] = [votingPartitionsOf(group), [...salvageNoticesOf(survey)]]
  if (partitions[0] === undefined) return []
  const { semantics = 0 } = await describeGroup(connection, partitions[0].log.group)
  const isOld = semantics < 5
  if (survey.replicas.some(({ salvages }) => salvages === undefined))
    found.push({
      found: `group ${survey.group} runs an earlier version of Lockstep, whose next checkpoint may erase an actor`,
      remedy:
        "before a restart or a backup, run lockstep rescue, which names and saves such actors (docs/reference/erased-actors.md)",
    })
  else if (
    survey.replicas.some((replica) =>
      replica.partitions.some((one) => one.caughtUp && (one.semantics ?? 5) < 5),
    )
  )
    found.push({
      found: `group ${survey.group} still follows the execution rules of an earlier version, which may erase an actor`,
      remedy:
        "run this version of Lockstep on every voter, or replace those that cannot run (docs/reference/erased-actors.md)",
    })
  const remedy =
    "stop any truncation service of an earlier version, and run lockstep rescue (docs/reference/erased-actors.md). After the import, the next checkpoint or backup ends this warning"
  let isComplete = false
  const untilMs = performance.now() + SEARCH_MS_MAX
  const search = async (): Promise<void> => {
    for (const partition of partitions)
      for await (const record of downloadLatestSnapshot(partition)) {
        for (const { type, key, reason } of erasedActorsIn(record))
          found.push({
            found: `an earlier version of Lockstep has erased ${type} ${JSON.stringify(key)}, because ${reason}`,
            remedy,
          })
        if (performance.now() > untilMs || found.length >= NAMED_MAX) return
      }
    isComplete = true
  }
  await search().catch((cause: unknown) => {
    if (!(cause instanceof SnapshotFailed)) throw cause
  })
  const note = `only a part of group ${survey.group} was searched for erased actors; lockstep rescue searches all of it`
  return [
    ...found.map((one) => ({ ...one, isWarning: true })),
    ...(isComplete || (!isOld && found.length === 0) ? [] : [{ note }]),
  ]
}
