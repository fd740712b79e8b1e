import { changeMembership, awaitedReplicasOf, uncleanElectionsOf } from "@lockstep/operator"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { isSurgeNameFree, SURGE_NAME } from "../keys/permissions.ts"
import type { Deployment } from "../deployment/deployment.ts"
import {
  hasExactlyTheseVoters,
  describeMisconfiguration,
  describeUnreadyReplicas,
} from "../deployment/readiness.ts"
import type { ApplyStep } from "./step.ts"

/**
 * Returns the step, if any, that makes the manifest's replicas the voters. A new replica runs as a standby
 * and becomes a voter only once it is ready, so a misconfigured replica cannot block the group.
 */
export async function planVoterChanges(
  deployment: Deployment,
  survey: GroupStatusSnapshot,
): Promise<ReadonlyArray<ApplyStep>> {
  const { manifest, names, classes, timeoutMs: deadlineMs } = deployment
  const { rosters } = survey
  const run = async (): Promise<void> => {
    await changeMembership({
      ...operatorConnectionOptionsOf(manifest),
      group: manifest.group,
      mode: classes.mode,
      voters: names,
      deadlineMs,
    })
  }
  const listed = new Set(rosters.flatMap(({ voters, standbys }) => [...voters, ...standbys]))
  const removed = [...listed].filter((name) => !names.includes(name))
  if (hasExactlyTheseVoters(names, survey) && removed.length === 0) {
    const awaited = [...new Set(awaitedReplicasOf(survey.replicas, rosters).flat())].join(", ")
    if (awaited !== "") return [{ text: `finish the removal of ${awaited}, which blocks an election`, run }]
    return isMembershipChanging(survey)
      ? [{ text: "finish the membership change that was started earlier and is still incomplete", run }]
      : []
  }
  const added = names.filter((name) => rosters.some(({ voters }) => !voters.some((voter) => voter === name)))
  const obstacles = await deployment.waitFor((now) => {
    const [wrong] = added.flatMap((name) => describeMisconfiguration(name, now, deployment) ?? [])
    if (wrong !== undefined) throw refusal(wrong)
    const absent = describeUnreadyReplicas(names, now)
    // No voter is ready before an unclean election, which is an earlier step.
    const lacksQuorum =
      names.length - absent.length < classes.mode.quorum &&
      uncleanElectionsOf(now.replicas, rosters, names).length === 0
    return lacksQuorum ? absent : describeUnreadyReplicas(added, now)
  })
  if (obstacles !== undefined) throw refusal(obstacles)
  const changes = [...added.map((name) => `add ${name}`), ...removed.map((name) => `remove ${name}`)]
  return [{ text: `change the voters: ${changes.join(", ")}`, run }]
}

/** Whether `name` is the temporary voter of an upgrade. An older manifest may give that name to a replica. */
export function isSurgeVoter(name: string, { manifest }: Deployment): boolean {
  return name === SURGE_NAME && isSurgeNameFree(manifest)
}

/**
 * Whether a change to the group's set of replicas is still in progress. This is true if a replica has read a
 * newer roster than the list that is published to callers. It is also true while actors are still moving to
 * the replicas that now own them.
 */
export function isMembershipChanging({ replicas, rosters }: GroupStatusSnapshot): boolean {
  return replicas
    .flatMap(({ partitions }) => partitions)
    .some(({ partition, epoch, role, quorums }) => {
      if (epoch > (rosters[partition]?.epoch ?? epoch)) return true
      return (
        quorums !== undefined && epoch > 1 && (role === "voter" ? !quorums.isFilled : quorums.foreign > 0)
      )
    })
}

function refusal(why: string): Failure {
  return new Failure(
    "refused",
    `${why}. Nothing was changed: the group keeps its current voters.`,
    "check the output of the replica named above. Start that replica with the configuration from lockstep render and the same code as the other replicas, then run lockstep apply again. If it runs new code that the whole group should get, run lockstep upgrade instead, which also changes the voters",
  )
}
