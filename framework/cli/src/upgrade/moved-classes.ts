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
  const destinations = new Map<string, Deployment>()
  for (const target of targets) {
    const reports = running.find(({ group }) => group === target.manifest.group)?.replicas
    for (const { type } of target.classes.actors.map(defineActor))
      if (reports?.every((report) => classesOf(report).includes(type)) !== true)
        destinations.set(type, target)
  }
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
  destinations: ReadonlyMap<string, Deployment>,
): Promise<void> {
  const isMoved = (type: string): boolean => (destinations.get(type)?.manifest.group ?? group) !== group
  const hosts = replicas.filter((report) => classesOf(report).some(isMoved))
  const types = [...new Set(hosts.flatMap(classesOf))].filter(isMoved)
  if (types.length === 0) return
  const census = await takeClassCensus(
    { connection, group },
    { types: [], others: types, replicas: hosts.map(({ replica }) => replica), quorum: 1 },
  )
  for (const [type, { manifest, classes }] of destinations) {
    if (!types.includes(type)) continue
    const data = census.classes.find((one) => one.type === type)
    // With more replicas than copies, each replica stores only a part of the actors.
    const isPartial = classes.mode.traits.decides === "quorum" && replicas.length > classes.mode.replicas
    const left = data === undefined ? "all its actors" : describeClassData(data, { isPartial })
    if (left === "") continue
    printStderr(
      `Warning: this build moves the class ${type} to group ${manifest.group}, and leaves ${left} behind in group ${group}. No state moves. Callers, and the open runs, timers and messages of other classes, will reach new, empty actors, unless the class has run in group ${manifest.group} before. To keep the actors, leave the class in group ${group}.`,
    )
  }
}

function classesOf({ shapes }: RunningGroup["replicas"][number]): ReadonlyArray<string> {
  return isClassShapeArray(shapes) ? shapes.map(({ type }) => type) : []
}
