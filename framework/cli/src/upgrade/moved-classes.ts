import { type ActorClass, defineActor } from "@lockstep/actor"
import type { Connection } from "@lockstep/nats"
import { describeClassData, removalRefusalOf, takeClassCensus } from "@lockstep/runtime"
import type { Deployment } from "../deployment/deployment.ts"
import { findUnlistedGroups, type UnlistedGroup as RunningGroup } from "../deployment/live-groups.ts"
import type { Project } from "../project/project.ts"
import { printStderr } from "../subcommand.ts"
import { type GroupUpgrade, refusal } from "./plan.ts"

/**
 * Throws a `Failure` if the build drops a whole group that has data. Warns of each class that moves to another group
 * and leaves data behind. `targets` holds the new build's groups.
 * Call this after the gate, which fails once the servers have denied a request, as they may for a vacated group.
 */
export async function checkLeavingClasses(
  groups: ReadonlyArray<GroupUpgrade>,
  { groups: targets, project }: { readonly groups: ReadonlyArray<Deployment>; readonly project: Project },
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
  if (first === undefined) return
  const { connection } = first
  const vacated = await findUnlistedGroups(
    connection,
    project.manifest,
    targets.map((one) => one.manifest.group),
  )
  for (const source of vacated) await checkVacated(connection, source, project.actors)
  for (const source of [...running, ...vacated]) await warnOfMovesFrom(connection, source, destinations)
}

/** Applies the rule for a removed class to a group in which the new build has no class. */
async function checkVacated(
  connection: Connection,
  { group, replicas }: RunningGroup,
  project: ReadonlyArray<ActorClass>,
): Promise<void> {
  const types = [...new Set(replicas.flatMap(classesOf))]
  if (replicas.length > 0 && process.env["LOCKSTEP_ACCEPT"]?.includes("removed-class-data") !== true) {
    const census = await takeClassCensus(
      { connection, group },
      { types, replicas: replicas.map(({ replica }) => replica), quorum: 1 },
    )
    const isMoved =
      types.length > 0 && types.every((type) => project.some((one) => defineActor(one).type === type))
    if (census.replicas.length === 0 && !isMoved)
      throw refusal(
        `this build has no class in group ${group}, but no replica has reported whether that group has data`,
        "check lockstep status, then run the same command again",
      )
    const found = removalRefusalOf(
      census.classes.filter(({ type }) => types.includes(type)),
      { group, project },
    )
    if (found !== undefined)
      throw refusal(found.sentence, `${found.remedy} (LOCKSTEP_ACCEPT, here and for the replicas)`)
  }
  printStderr(
    `Warning: this build has no class in group ${group}, so no replica will serve that group, and backups will leave it out. Its logs and files stay.`,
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
    const isPartial =
      (manifest.voters !== undefined || classes.mode.traits.decides === "quorum") &&
      replicas.length > classes.mode.replicas
    const left = data === undefined ? "all its actors" : describeClassData(data, { isPartial })
    if (left === "") continue
    printStderr(
      `Warning: this build moves the class ${type} to group ${manifest.group}, and leaves ${left} behind in group ${group}. No state moves. Callers, and the open runs, timers and messages of other classes, will reach new, empty actors, unless the class has run in group ${manifest.group} before. To keep the actors, leave the class in group ${group}.`,
    )
  }
}

function classesOf({ shapes }: RunningGroup["replicas"][number]): ReadonlyArray<string> {
  return shapes.map(({ type }) => type)
}
