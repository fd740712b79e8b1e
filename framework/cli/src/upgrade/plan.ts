import { type ActorClass, defineActor } from "@lockstep/actor"
import { LogUnavailable, UnknownGroup } from "@lockstep/nats"
import { blockerIn, runsMode } from "@lockstep/operator"
import {
  type GroupStatusSnapshot,
  describeStuckCall,
  stuckCallsOf,
  throwIfBlocked,
} from "@lockstep/operator/readers"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import {
  type CandidateBuild,
  candidateBuildOf,
  type ReplicaReport,
  type TrialOverrun,
} from "@lockstep/runtime"
import type { Deployment } from "../deployment/deployment.ts"
import { findReplicaReport, hasExactlyTheseVoters } from "../deployment/readiness.ts"
import { describeMissingGroup, isGroupRecorded } from "../deployment/missing-group.ts"
import { isSurgeVoter } from "../apply/voters.ts"
import type { UpgradeTarget } from "./target.ts"
import { printable } from "../terminal.ts"
import { poolOf } from "../apply/placement.ts"
import { buildVariablesOf } from "../manifest/variables.ts"

/** One existing group of an upgrade. */
export interface GroupUpgrade {
  readonly deployment: Deployment
  readonly candidate: CandidateBuild
  /** The id of the build that the group's replicas must report. */
  readonly build: string
  /** The id of the release that they must report. */
  readonly release: string
  /** The group's state before the upgrade changed anything. */
  readonly before: GroupStatusSnapshot
  /** Whether each partition has voters of its own. An upgrade never changes those. */
  readonly isPlaced: boolean
  /** Starts a message about this group. Empty if the project has only one. */
  readonly label: string
}

interface UpgradePlan {
  readonly groups: ReadonlyArray<GroupUpgrade>
  /** The groups that only the new code has. They have nothing to check, and no restart waits for them. */
  readonly added: ReadonlyArray<string>
}

/** Surveys the project's groups. Changes nothing. */
export async function planUpgrade({ groups, release }: UpgradeTarget): Promise<UpgradePlan> {
  const surveyed = await Promise.all(
    groups.map(async (deployment): Promise<ReadonlyArray<GroupUpgrade>> => {
      const before = await deployment.survey().catch((cause: unknown) => {
        if (!(cause instanceof UnknownGroup)) throw cause
        const { message, next } = describeMissingGroup(deployment.manifest)
        if (isGroupRecorded(deployment.manifest))
          throw new Failure("refused", `${message} Nothing was changed.`, next)
      })
      if (before === undefined) return []
      const name = process.env["LOCKSTEP_BUILD"] || undefined
      const candidate = await candidateBuildOf(
        deployment.classes.actors,
        name,
        buildVariablesOf(deployment.manifest),
      )
      const label = groups.length === 1 ? "" : `${deployment.manifest.group}: `
      const build = candidate.build.digest.slice(0, 8)
      return [
        {
          deployment,
          candidate,
          build,
          release: release.id,
          before,
          isPlaced: before.placement !== undefined,
          label,
        },
      ]
    }),
  )
  const existing = surveyed.flat()
  if (existing.length === 0) throw refusal("the servers have no group of this project", "lockstep doctor")
  const running = new Set(existing.flatMap(({ before }) => before.replicas.map(({ replica }) => replica)))
  // `lockstep apply` may have created a group before the replicas got the code for it
  const isAdded = (group: GroupUpgrade): boolean =>
    group.before.replicas.every((report) => runsTarget(report, group)) &&
    group.before.silent.some((name) => running.has(name))
  const rolled = existing.filter((group) => !isAdded(group))
  const added = groups.filter((one) => !rolled.some(({ deployment }) => deployment === one))
  return { groups: rolled, added: added.map(({ manifest }) => manifest.group) }
}

export function runsTarget(report: ReplicaReport | undefined, { build, release }: GroupUpgrade): boolean {
  return report?.build === build && report.release === release
}

/** Returns the id of a release other than the target that a replica ran before the upgrade. */
export function previousReleaseOf(groups: ReadonlyArray<GroupUpgrade>): string | undefined {
  return groups
    .flatMap(({ before, release }) => before.replicas.filter((one) => one.release !== release))
    .find(({ release }) => release !== undefined)?.release
}

/** Returns the classes that a running replica hosts in the group, and that the new build does not. */
export function leavingClassesOf({ before, candidate }: GroupUpgrade): ReadonlySet<string> {
  const shapes = before.replicas.flatMap((report) => report.shapes)
  return new Set(shapes.flatMap(({ type }) => (candidate.build.classes.has(type) ? [] : type)))
}

/** Returns the classes of the new build, which `project` holds, and those that only the running build has. */
export function knownClassesOf(
  groups: ReadonlyArray<GroupUpgrade>,
  project: ReadonlyArray<ActorClass>,
): ReadonlyArray<string> {
  const leaving = groups.flatMap((group) => [...leavingClassesOf(group)])
  return [...new Set([...project.map((actorClass) => defineActor(actorClass).type), ...leaving])]
}

/** Returns the voters of any partition, without the surge voter. */
export function permanentVotersOf({ deployment, before }: GroupUpgrade): ReadonlyArray<string> {
  const voters = new Set<string>(before.rosters.flatMap((roster) => roster.voters))
  return [...voters].filter((name) => !isSurgeVoter(name, deployment))
}

/** Returns the manifest's replicas that are not voters yet. */
export function newcomersOf({ deployment, before, isPlaced }: GroupUpgrade): ReadonlyArray<string> {
  if (isPlaced) return []
  const isVoter = (name: string): boolean =>
    before.rosters.every(({ voters }) => voters.some((voter) => voter === name))
  return deployment.names.filter((name) => !isVoter(name))
}

/** Throws a `Failure` if a rolling restart cannot take the group to the new code. */
export function checkRollable(group: GroupUpgrade): void {
  const { deployment, before, label } = group
  const { mode } = deployment.classes
  throwIfBlocked(blockerIn(before, "upgrade"))
  if (group.isPlaced) checkPool(group)
  else checkVoters(group)
  const [stuck] = stuckCallsOf(before).map(describeStuckCall)
  // The running build must finish its part of the log before another can take over.
  if (stuck !== undefined)
    throw refusal(`${label}${printable(stuck.found)}`, `${stuck.remedy}. Then run the same command again`)
  if (before.replicas.length > 0 && !before.replicas.some((one) => runsMode(one, mode)))
    throw refusal(
      `${label}the new code declares a different replication mode or quorum size than the running group uses`,
      "keep the current mode and quorum, or create a new group",
    )
  if (mode.storage === "shards")
    throw refusal(
      `${label}a group with erasure-coded checkpoints does not support rolling upgrades`,
      "upgrade the group with the upgradeSchema() function instead (docs/reference/rules/builds.md#choosing-the-cutover-yourself). If only Lockstep changes, restart the replicas one at a time (docs/operating/upgrading-lockstep.md)",
    )
}

function checkPool(group: GroupUpgrade): void {
  const removed = permanentVotersOf(group).filter((name) => !group.deployment.names.includes(name))
  if (removed.length > 0)
    throw refusal(
      `${group.label}partitions are still placed on ${removed.join(", ")}, which the manifest does not list`,
      "run lockstep apply, then lockstep upgrade",
    )
}

/** An upgrade changes the voters only to add replicas of the new build, which `lockstep apply` refuses. */
function checkVoters(group: GroupUpgrade): void {
  const { deployment, before, build, label } = group
  const rosters = before.rosters.map((roster) => ({
    ...roster,
    voters: roster.voters.filter((name) => !isSurgeVoter(name, deployment)),
  }))
  if (hasExactlyTheseVoters(deployment.names, { rosters })) return
  const newcomers = newcomersOf(group)
  const others = newcomers.filter((name) => findReplicaReport(name, before)?.build !== build)
  const hasNewBuild = deployment.names.some((name) => findReplicaReport(name, before)?.build === build)
  if (poolOf(deployment) !== undefined)
    throw refusal(
      `${label}the manifest places the group on other replicas than its current voters`,
      "run lockstep apply, then lockstep upgrade",
    )
  if (others.length === 0 && hasNewBuild) return
  const alternative = `. If ${others.join(" and ")} cannot run the group's current build, start ${others.length === 1 ? "it" : "them"} with the new build and run only lockstep upgrade`
  throw refusal(
    `${label}the replicas listed in the manifest are not the group's current voting members`,
    `run lockstep apply, then lockstep upgrade${others.length > 0 ? alternative : ""}`,
  )
}

export function refusal(why: string, next: string): Failure {
  return new Failure("refused", `${why}. Nothing was changed.`, next)
}

/** Says why a check could not run. A check only reads, so none of its requests has an effect. */
export function reasonOf(cause: unknown): string {
  return cause instanceof LogUnavailable
    ? `cannot use NATS at ${cause.servers} (${cause.detail})`
    : errorMessageOf(cause).replace(/\.$/, "")
}

export function stuckRefusal(label: string, { message }: TrialOverrun): Failure {
  const [call, ...stack] = message.split("\n").map(printable)
  return new Failure(
    "refused",
    [`${label}the gate has interrupted a call: ${call}. Nothing was changed.`, ...stack].join("\n"),
    "fix the code, then run the same command again. If the call is merely slow, raise the manifest's watchdogCpuMsMax",
  )
}
