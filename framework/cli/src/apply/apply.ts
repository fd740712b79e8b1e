import { Failure, reasonOf } from "../failure.ts"
import { print, tell } from "../verb.ts"
import { Deployment } from "./deployment.ts"
import { checkServers, creation, logSteps, staleCopies } from "./logs.ts"
import { unready } from "./readiness.ts"
import type { Step } from "./step.ts"
import { voterSteps } from "./voters.ts"

const AGAIN = "lockstep status, and then the same command again"

/** All is checked before the first step, and nothing is remembered: each run compares the manifest with what is there. */
export async function applyManifest(options: {
  readonly manifest: string
  readonly timeoutMs: number
  readonly dryRun: boolean
}): Promise<void> {
  await using deployment = await Deployment.open(await Deployment.read(options.manifest), options.timeoutMs)
  const steps = await plan(deployment)
  if (options.dryRun) {
    for (const { text } of steps) print(text)
    return tell(
      steps.length === 0 ? "There is nothing to change." : "Nothing was changed: this was a dry run.",
    )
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
  if (left !== undefined) throw new Failure("unfinished", `the manifest is applied, but ${left}.`, AGAIN)
  tell(`${deployment.manifest.group} is as the manifest says, and ready.`)
}

async function plan(deployment: Deployment): Promise<ReadonlyArray<Step>> {
  const first = await creation(deployment)
  if (first !== undefined) return [first]
  const survey = await deployment.survey()
  checkServers(deployment, survey)
  return [...logSteps(deployment, survey), ...(await voterSteps(deployment, survey))]
}
