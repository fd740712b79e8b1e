import { Failure, reasonOf } from "../failure.ts"
import { print, tell } from "../verb.ts"
import { Deployment } from "./deployment.ts"
import { checkServers, creation, logSteps, staleCopies } from "./logs.ts"
import { unready } from "./readiness.ts"
import type { Step } from "./step.ts"
import { voterSteps } from "./voters.ts"

const AGAIN = "check lockstep status, then run the same command again"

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
    return tell(steps.length === 0 ? "There is nothing to change." : "Dry run: nothing was changed.")
  }
  for (const { text, run } of steps) {
    await run().catch((cause: unknown) => {
      throw new Failure("unfinished", `could not ${text}: ${reasonOf(cause)}`, AGAIN)
    })
    print(text)
  }
  const left = await deployment.waitFor((survey) => [
    ...unready(deployment.names, survey),
    ...staleCopies(survey),
  ])
  if (left !== undefined)
    throw new Failure("unfinished", `the manifest was applied, but the group is not ready: ${left}.`, AGAIN)
  tell(`Group ${deployment.manifest.group} matches the manifest and is ready.`)
}

async function plan(deployment: Deployment): Promise<ReadonlyArray<Step>> {
  const first = await creation(deployment)
  if (first !== undefined) return [first]
  const survey = await deployment.survey()
  checkServers(deployment, survey)
  return [...logSteps(deployment, survey), ...(await voterSteps(deployment, survey))]
}
