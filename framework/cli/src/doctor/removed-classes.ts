import { OUTBOX_CLASS } from "@lockstep/actor"
import type { Connection } from "@lockstep/nats"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { describeClassData, takeClassCensus } from "@lockstep/runtime"
import type { DoctorWarning } from "./finding.ts"

/** Finds the data that classes have left behind in a group, when they were removed or moved to another. */
export async function checkRemovedClasses(
  connection: Connection,
  { group, replicas }: GroupStatusSnapshot,
): Promise<ReadonlyArray<DoctorWarning>> {
  const ready = replicas.filter(({ live, caughtUp }) => live && caughtUp).map(({ replica }) => replica)
  const { classes } = await takeClassCensus({ connection, group }, { types: [], replicas: ready, quorum: 1 })
  return classes.flatMap((data) => {
    const counts = describeClassData(data)
    const lost =
      data.type === OUTBOX_CLASS.type ? "has no class with messaging" : `does not host the class ${data.type}`
    if (counts === "") return []
    return {
      found: `group ${group} ${lost}, but still stores ${counts} of it`,
      remedy: "to use or delete the data, deploy the class in this group again",
      isWarning: true,
    }
  })
}
