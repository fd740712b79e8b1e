import { GroupName } from "@lockstep/core"
import {
  carryOutSplit,
  planSplit,
  type SplitPlan,
  SplitRefused,
  type SplitRisks,
  SplitUnfinished,
} from "@lockstep/operator"
import { type GroupStatusSnapshot, unsettledSplitOf } from "@lockstep/operator/readers"
import { Failure, formatCountOf } from "@lockstep/operator/text"
import { type Deployment, waitUntilClear } from "../deployment/deployment.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import type { ApplyStep } from "./step.ts"

const FLAGS: Readonly<Partial<Record<SplitRefused["reason"], string>>> = {
  "old-callers": "--accept-old-callers",
  pause: "--accept-pause",
}

/**
 * Returns the step, if any, that gives a group the manifest's number of partitions, or settles an interrupted split.
 * `all` are the surveys of the project's groups. Throws a `Failure` if the group cannot split.
 */
export async function planSplitting(
  deployment: Deployment,
  all: ReadonlyArray<GroupStatusSnapshot>,
  options: SplitRisks & { readonly dryRun: boolean },
): Promise<ReadonlyArray<ApplyStep>> {
  const { connection, manifest, timeoutMs: deadlineMs } = deployment
  const { group, partitions } = manifest
  const isCurrent = all.some((one) => one.group === group && one.rosters.length === partitions)
  if (isCurrent && all.every((one) => unsettledSplitOf(one)?.group !== group)) return []
  const plan = await planWhenReady(deployment, options)
  if (plan.from === plan.to && !plan.isUnsettled) return []
  if (plan.pauseMs > 0)
    printStderr(
      `Group ${group} must split. Calls to the actors that move will wait about ${(plan.pauseMs / 1000).toFixed(1)} s.`,
    )
  const onProgress = (text: string): void => printStderr(printable(`${group}: ${text}`))
  const run = (): Promise<void> =>
    carryOutSplit(connection, plan, { deadlineMs, onProgress }).catch((cause: unknown) =>
      Promise.reject(cause instanceof SplitUnfinished ? failureOf(deployment, cause) : cause),
    )
  // A split that is not settled blocks those of linked groups.
  return [{ text: describe(plan), run, isFirst: plan.isUnsettled }]
}

/** Waits for replicas that are starting, as after a restore. */
async function planWhenReady(
  deployment: Deployment,
  { dryRun, ...accepted }: SplitRisks & { readonly dryRun: boolean },
): Promise<SplitPlan> {
  const { connection, manifest, timeoutMs } = deployment
  const wanted = { ...accepted, partitions: manifest.partitions }
  const plan = (): Promise<SplitPlan> => planSplit(connection, GroupName(manifest.group), wanted)
  const findUnready = (): Promise<ReadonlyArray<string>> =>
    plan().then(
      () => [],
      (cause: unknown) =>
        cause instanceof SplitRefused && cause.reason === "unready" ? [printable(cause.problem)] : [],
    )
  if (!dryRun) await waitUntilClear(findUnready, timeoutMs)
  return await plan().catch((cause: unknown) =>
    Promise.reject(cause instanceof SplitRefused ? refusalOf(deployment, cause) : cause),
  )
}

function describe({ from, to, isUnsettled }: SplitPlan): string {
  return from === to
    ? `settle the interrupted split, which leaves ${formatCountOf(to, "partition")}`
    : `${isUnsettled ? "settle the interrupted split, and " : ""}split ${formatCountOf(from, "partition")} into ${to}`
}

function refusalOf({ manifest }: Deployment, { reason, problem, remedy }: SplitRefused): Failure {
  const flag = FLAGS[reason]
  return new Failure(
    "refused",
    printable(
      `${manifest.placeOf("partitions")}: group ${manifest.group} cannot split: ${problem}. Nothing was changed.`,
    ),
    printable(flag === undefined ? remedy : `${remedy}, or add ${flag}`),
  )
}

function failureOf({ manifest, forbidden }: Deployment, { problem, isSettled }: SplitUnfinished): Failure {
  const state = isSettled ? "The group works as before." : "Until it has, messages and subscribers may wait."
  const next =
    forbidden.size > 0 || /permission/i.test(problem)
      ? "the new logs need permissions. Run lockstep render and reload the servers, or give their administrator the output of lockstep permissions"
      : "check lockstep status"
  return new Failure(
    "unfinished",
    printable(`the split of group ${manifest.group} has not finished: ${problem}. ${state}`),
    `${next}, then run the same command again`,
  )
}
