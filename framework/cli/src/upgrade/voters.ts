import { changeMembership } from "@lockstep/operator"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { describeUnreadyReplicas, findReplicaReport, hasExactlyTheseVoters } from "../deployment/readiness.ts"
import { isMembershipChanging } from "../apply/voters.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { print } from "../subcommand.ts"
import type { GroupWatch } from "./group-watch.ts"
import { type GroupUpgrade, newcomersOf, permanentVotersOf } from "./plan.ts"

/** Describes how the group's permanent voters differ from the manifest. Undefined if they do not. */
export function describeVoterChange(group: GroupUpgrade): string | undefined {
  const removed = permanentVotersOf(group).filter((name) => !group.deployment.names.includes(name))
  const changes = [
    ...newcomersOf(group).map((name) => `add ${name}`),
    ...removed.map((name) => `remove ${name}`),
  ]
  return changes.length === 0 ? undefined : `${group.label}change the voters: ${changes.join(", ")}`
}

/** Makes the manifest's replicas the voters, if some of them are new or some voters have left the manifest. */
export async function replaceVoters(group: GroupUpgrade, watch: GroupWatch): Promise<void> {
  const change = describeVoterChange(group)
  if (change === undefined) return
  const { names, classes } = group.deployment
  if (classes.mode.traits.decides === "votes") {
    // The old voters stay until they have checkpointed their last results, which the new build cannot do.
    await setVoters(group, [...new Set([...permanentVotersOf(group), ...names])])
    const newcomers = newcomersOf(group)
    const obstacles = await watch.waitFor((all) =>
      all
        .filter((one) => one.group === group)
        .flatMap(({ survey }) =>
          describeUnreadyReplicas(newcomers, survey).concat(describeNonVoters(newcomers, survey)),
        ),
    )
    if (obstacles !== undefined) throw new Error(obstacles)
  }
  await setVoters(group, names)
  print(change)
}

/** Whether an interrupted upgrade has left its surge voter, or half of a roster change, in the group. */
export function hasLeftovers(group: GroupUpgrade): boolean {
  const { deployment, before } = group
  if (
    group.isPlaced ||
    deployment.classes.mode.traits.decides !== "votes" ||
    describeVoterChange(group) !== undefined
  )
    return false
  return !hasExactlyTheseVoters(deployment.names, before) || isMembershipChanging(before)
}

/** Sets the group's voters, and keeps its standbys. */
export async function setVoters(
  { deployment, before }: GroupUpgrade,
  voters: ReadonlyArray<string>,
): Promise<void> {
  const { manifest, classes, timeoutMs } = deployment
  await changeMembership({
    ...operatorConnectionOptionsOf(manifest),
    group: manifest.group,
    mode: classes.mode,
    voters,
    standbys: before.rosters[0]?.standbys.filter((name) => !voters.includes(name)) ?? [],
    deadlineMs: timeoutMs,
  })
}

/** Returns a message for each of these replicas that has not read that it is a voter. */
export function describeNonVoters(
  names: ReadonlyArray<string>,
  survey: GroupStatusSnapshot,
): ReadonlyArray<string> {
  return names
    .filter((name) => findReplicaReport(name, survey)?.partitions.some(({ role }) => role !== "voter"))
    .map((name) => `${name} is not a voter yet`)
}
