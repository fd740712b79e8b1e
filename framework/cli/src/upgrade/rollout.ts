import type { Deployment } from "../apply/deployment.ts"
import { activeBuildIdsOf, findReplicaReport, describeUnreadyReplicas } from "../apply/readiness.ts"
import { Failure } from "../failure.ts"
import type { GroupStatusSnapshot } from "../status/survey.ts"
import { print } from "../subcommand.ts"
import { restartReplica } from "./restart.ts"

/** Restarts the outdated replicas one at a time, each only while all other replicas are ready. */
export async function runRollingRestart(
  deployment: Deployment,
  { build, template }: { readonly build: string; readonly template: string | undefined },
): Promise<void> {
  const restarted: Array<string> = []
  for (;;) {
    const { name, obstacles } = await waitForNextReplica(deployment, build, restarted)
    if (obstacles !== undefined && restarted.length === 0)
      throw new Failure("refused", `${obstacles}. No replica was restarted.`, "lockstep status")
    if (obstacles !== undefined) throw await unfinishedFailure(deployment, obstacles)
    if (restarted.length > 0) print(`restart ${restarted.at(-1)}`)
    if (name === undefined) return
    restarted.push(name)
    const fault = await restartReplica(deployment, name, template)
    if (fault !== undefined) throw await unfinishedFailure(deployment, fault)
  }
}

/** Returns the replicas that do not run `build`, in restart order: unready replicas first, primaries last. */
export function outdatedReplicas(
  names: ReadonlyArray<string>,
  build: string,
  survey: GroupStatusSnapshot,
): ReadonlyArray<string> {
  const rank = (name: string): number => {
    if (describeUnreadyReplicas([name], survey).length > 0) return -1
    return (
      findReplicaReport(name, survey)?.partitions.filter(({ term }) => term?.isPrimary === true).length ?? 0
    )
  }
  return names
    .filter((name) => findReplicaReport(name, survey)?.build !== build)
    .toSorted((a, b) => rank(a) - rank(b))
}

/**
 * Picks the next replica to restart, and waits until all other replicas are ready. In the result, `name` is
 * the chosen replica, or undefined if no replica is left to restart. If the wait times out, `obstacles`
 * describes the conditions that were still unmet.
 */
async function waitForNextReplica(
  deployment: Deployment,
  build: string,
  restarted: ReadonlyArray<string>,
): Promise<Readonly<Record<"name" | "obstacles", string | undefined>>> {
  const { names } = deployment
  let name: string | undefined
  const obstacles = await deployment.waitFor((survey) => {
    name = outdatedReplicas(names, build, survey).find((one) => !restarted.includes(one))
    const others = names.filter((one) => one !== name)
    const unchanged = survey.replicas.filter((one) => restarted.includes(one.replica) && one.build !== build)
    return [
      ...unchanged.map((one) => `${one.replica} runs build ${one.build} instead of ${build}`),
      ...describeUnreadyReplicas(others, survey),
    ]
  })
  return { name, obstacles }
}

async function unfinishedFailure(deployment: Deployment, why: string): Promise<Failure> {
  const state = await deployment.survey().then(
    (survey) => describeAvailability(deployment, survey),
    () => "",
  )
  return new Failure(
    "unfinished",
    `${why}. No more replicas will be restarted. ${state}`,
    "check the output of the replica named above. To continue the upgrade, run lockstep upgrade again. To roll back, restore the old code and then run lockstep upgrade",
  )
}

function describeAvailability({ names, classes: { mode } }: Deployment, survey: GroupStatusSnapshot): string {
  if (mode.traits.decides !== "votes") return ""
  const { length } = names.filter(
    (name) => findReplicaReport(name, survey)?.partitions.every(({ build }) => build?.executes) === true,
  )
  const builds = [...activeBuildIdsOf(survey)].join(" and ")
  return length >= mode.quorum
    ? `Build ${builds} is serving calls.`
    : "The group cannot serve calls: too few replicas run the same code version to form a quorum."
}
