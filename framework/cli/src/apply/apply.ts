import { Failure, errorMessageOf } from "../failure.ts"
import { print, printStderr } from "../subcommand.ts"
import { Deployment } from "./deployment.ts"
import { checkNoServerRemoved, planGroupCreation, planLogGrowth, describeStaleCopies } from "./logs.ts"
import { describeUnreadyReplicas } from "./readiness.ts"
import type { ApplyStep } from "./step.ts"
import { planVoterChanges } from "./voters.ts"

const RETRY_ADVICE = "check lockstep status, then run the same command again"

/**
 * Runs `lockstep apply`. All checks run before the first change. No state is kept between runs: each run
 * compares the manifest with the live group.
 */
export async function applyManifest(options: {
  readonly manifest: string
  readonly timeoutMs: number
  readonly dryRun: boolean
}): Promise<void> {
  await using deployment = await Deployment.open(await Deployment.read(options.manifest), options.timeoutMs)
  const steps = await plan(deployment)
  if (options.dryRun) {
    for (const { text } of steps) print(text)
    return printStderr(steps.length === 0 ? "There is nothing to change." : "Dry run: nothing was changed.")
  }
  for (const { text, run } of steps) {
    await run().catch((cause: unknown) => {
      throw new Failure("unfinished", `could not ${text}: ${errorMessageOf(cause)}`, RETRY_ADVICE)
    })
    print(text)
  }
  const obstacles = await deployment.waitFor((survey) => [
    ...describeUnreadyReplicas(deployment.names, survey),
    ...describeStaleCopies(survey),
  ])
  if (obstacles !== undefined)
    throw new Failure(
      "unfinished",
      `the manifest was applied, but the group is not ready: ${obstacles}.`,
      RETRY_ADVICE,
    )
  printStderr(`Group ${deployment.manifest.group} matches the manifest and is ready.`)
}

async function plan(deployment: Deployment): Promise<ReadonlyArray<ApplyStep>> {
  const first = await planGroupCreation(deployment)
  if (first !== undefined) return [first]
  const survey = await deployment.survey()
  checkNoServerRemoved(deployment, survey)
  return [...planLogGrowth(deployment, survey), ...(await planVoterChanges(deployment, survey))]
}
