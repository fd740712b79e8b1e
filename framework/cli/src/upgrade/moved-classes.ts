import type { ActorClass } from "@lockstep/actor"
import type { Connection } from "@lockstep/nats"
import { removalRefusalOf, takeClassCensus } from "@lockstep/runtime"
import type { Deployment } from "../deployment/deployment.ts"
import { findUnlistedGroups, type UnlistedGroup as RunningGroup } from "../deployment/live-groups.ts"
import type { Project } from "../project/project.ts"
import { printStderr } from "../subcommand.ts"
import { type GroupUpgrade, refusal } from "./plan.ts"
import { acceptsRemoval, checkMoves, hostedClassesOf } from "../deployment/class-moves.ts"

/**
 * Throws a `Failure` if the build moves a class to another group, or drops a whole group that has data. `targets` holds
 * the new build's groups.
 * Call this after the gate, which fails once the servers have denied a request, as they may for a vacated group.
 */
export async function checkLeavingClasses(
  groups: ReadonlyArray<GroupUpgrade>,
  { groups: targets, project }: { readonly groups: ReadonlyArray<Deployment>; readonly project: Project },
): Promise<void> {
  const [first] = targets
  if (first === undefined) return
  const { connection } = first
  const vacated = await findUnlistedGroups(
    connection,
    project.manifest,
    targets.map((one) => one.manifest.group),
  )
  checkMoves([...groups.map(({ before }) => before), ...vacated], targets)
  for (const source of vacated) await checkVacated(connection, source, project.actors)
}

/** Applies the rule for a removed class to a group in which the new build has no class. */
async function checkVacated(
  connection: Connection,
  source: RunningGroup,
  project: ReadonlyArray<ActorClass>,
): Promise<void> {
  const [{ group, replicas }, types] = [source, hostedClassesOf(source)]
  if (replicas.length > 0 && !acceptsRemoval()) {
    const census = await takeClassCensus(
      { connection, group },
      { types, replicas: replicas.map(({ replica }) => replica), quorum: 1 },
    )
    if (census.replicas.length === 0)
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
