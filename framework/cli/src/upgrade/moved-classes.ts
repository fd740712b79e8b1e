import { defineActor } from "@lockstep/actor"
import { type Connection, listGroups } from "@lockstep/nats"
import { type GroupStatusSnapshot, requestReplicaReports } from "@lockstep/operator/readers"
import { describeClassData, isClassShapeArray, takeClassCensus } from "@lockstep/runtime"
import type { Deployment } from "../deployment/deployment.ts"
import { printStderr } from "../subcommand.ts"
import type { GroupUpgrade } from "./plan.ts"

type RunningGroup = Pick<GroupStatusSnapshot, "group" | "replicas">

/**
 * Warns of each class that moves to another group and leaves data behind. `targets` holds the new build's groups.
 * Call this after the gate, which fails once the servers have denied a request, as they may for a vacated group.
 */
export async function warnOfMovedClasses(
  groups: ReadonlyArray<GroupUpgrade>,
  targets: ReadonlyArray<Deployment>,
): Promise<void> {
  const running = groups.map(({ before }) => before)
  const destinations = new Map<string, string>()
  for (const { manifest, classes } of targets)
    for (const { type } of classes.actors.map(defineActor))
      if (
        !running.some(
          (one) =>
            one.group === manifest.group && one.replicas.every((report) => classesOf(report).includes(type)),
        )
      )
        destinations.set(type, manifest.group)
  const [first] = targets
  if (first === undefined || destinations.size === 0) return
  for (const source of [...running, ...(await findVacatedGroups(first, targets))])
    await warnOfMovesFrom(first.connection, source, destinations)
}

/** Finds the groups that the project's replicas host now, and in which the new build has no class. */
async function findVacatedGroups(
  { connection, names }: Deployment,
  targets: ReadonlyArray<Deployment>,
): Promise<ReadonlyArray<RunningGroup>> {
  const others = (await listGroups(connection)).filter((group) =>
    targets.every(({ manifest }) => manifest.group !== group),
  )
  return Promise.all(
    others.map(async (group) => {
      const { replicas } = await requestReplicaReports(connection, group, names)
      return { group, replicas: replicas.filter(({ replica }) => names.includes(replica)) }
    }),
  )
}

async function warnOfMovesFrom(
  connection: Connection,
  { group, replicas }: RunningGroup,
  destinations: ReadonlyMap<string, string>,
): Promise<void> {
  const isMoved = (type: string): boolean => (destinations.get(type) ?? group) !== group
  const hosts = replicas.filter((report) => classesOf(report).some(isMoved))
  const types = [...new Set(hosts.flatMap(classesOf))].filter(isMoved)
  if (types.length === 0) return
  const census = await takeClassCensus(
    { connection, group },
    { types: [], others: types, replicas: hosts.map(({ replica }) => replica), quorum: 1 },
  )
  // A leaderless replica may store only a part of the actors.
  const bound = replicas.some(({ mode }) => mode.kind === "leaderless") ? "at least " : ""
  for (const type of types) {
    const data = census.classes.find((one) => one.type === type)
    const counts = data && describeClassData(data)
    if (counts === "") continue
    const destination = destinations.get(type)
    printStderr(
      `Warning: this build moves the class ${type} to group ${destination}, and leaves ${counts === undefined ? "all its actors" : bound + counts} behind in group ${group}. No state moves. Callers, and the open runs, timers and messages of other classes, will reach new, empty actors, unless the class has run in group ${destination} before. To keep the actors, leave the class in group ${group}.`,
    )
  }
}

function classesOf({ shapes }: RunningGroup["replicas"][number]): ReadonlyArray<string> {
  return isClassShapeArray(shapes) ? shapes.map(({ type }) => type) : []
}
