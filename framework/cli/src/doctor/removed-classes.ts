import { OUTBOX_CLASS } from "@lockstep/actor"
import type { Connection } from "@lockstep/nats"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { describeClassData, takeClassCensus } from "@lockstep/runtime"
import type { DoctorWarning } from "./finding.ts"

/** Finds the data that classes have left behind in a group, when they were removed or moved to another. */
export async function checkRemovedClasses(
  connection: Connection,
  { group, replicas, placement }: GroupStatusSnapshot,
): Promise<ReadonlyArray<DoctorWarning>> {
  const ready = replicas.filter(({ live, caughtUp }) => live && caughtUp).map(({ replica }) => replica)
  const { classes } = await takeClassCensus({ connection, group }, { types: [], replicas: ready, quorum: 1 })
  const stored = classes.filter((data) => describeClassData(data) !== "")
  // The outbox's counts repeat those of the classes.
  const named = stored.filter(({ type }) => type !== OUTBOX_CLASS.type)
  const stores = placement === undefined ? "stores" : "stores at least" // the counts are those of one replica
  return (named.length > 0 ? named : stored).map((data) => ({
    found:
      data.type === OUTBOX_CLASS.type
        ? `group ${group} has no class with messaging, but still ${stores} ${describeClassData(data)}`
        : `group ${group} does not host the class ${data.type}, but still ${stores} ${describeClassData(data)} of it`,
    remedy: "to use or delete the data, deploy the class in this group again",
    isWarning: true,
  }))
}
