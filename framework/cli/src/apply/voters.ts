import { changeMembership } from "@lockstep/runtime"
import { Failure } from "../failure.ts"
import { operatorOf } from "../keys/operator.ts"
import type { Survey } from "../status/survey.ts"
import type { Deployment } from "./deployment.ts"
import { areVoters, executingBuilds, reportBy, unready } from "./readiness.ts"
import type { Step } from "./step.ts"

/** A new replica follows the group without a vote, and gets one only once it is fit for it: so a wrong one holds nothing up. */
export async function voterSteps(deployment: Deployment, survey: Survey): Promise<ReadonlyArray<Step>> {
  const { manifest, names, classes, timeoutMs: deadlineMs } = deployment
  const { rosters } = survey
  const run = async (): Promise<void> => {
    await changeMembership({
      ...operatorOf(manifest),
      group: manifest.group,
      mode: classes.mode,
      voters: names,
      deadlineMs,
    })
  }
  const listed = new Set(rosters.flatMap(({ voters, standbys }) => [...voters, ...standbys]))
  const removed = [...listed].filter((name) => !names.includes(name))
  if (areVoters(names, survey) && removed.length === 0)
    return isChanging(survey) ? [{ text: "finish the last change of voters", run }] : []
  const added = names.filter((name) => rosters.some(({ voters }) => !voters.some((voter) => voter === name)))
  const left = await deployment.waitFor((now) => {
    const [wrong] = added.flatMap((name) => misconfigured(name, now, deployment) ?? [])
    if (wrong !== undefined) throw refusal(wrong)
    const absent = unready(names, now)
    return names.length - absent.length < classes.mode.quorum ? absent : unready(added, now)
  })
  if (left !== undefined) throw refusal(left)
  const changes = [...added.map((name) => `add ${name}`), ...removed.map((name) => `remove ${name}`)]
  return [{ text: `change the voters: ${changes.join(", ")}`, run }]
}

/** Replicas have read a roster that callers were not told of, or actors still move to their new owners. */
function isChanging({ replicas, rosters }: Survey): boolean {
  return replicas
    .flatMap(({ partitions }) => partitions)
    .some(({ partition, epoch, role, quorums }) => {
      if (epoch > (rosters[partition]?.epoch ?? epoch)) return true
      return (
        quorums !== undefined && epoch > 1 && (role === "voter" ? !quorums.isFilled : quorums.foreign > 0)
      )
    })
}

/** What no waiting cures. */
function misconfigured(name: string, survey: Survey, { classes }: Deployment): string | undefined {
  const report = reportBy(name, survey)
  if (report === undefined) return undefined
  const builds = executingBuilds(survey)
  if (report.mode.kind !== classes.mode.kind)
    return `${name} runs ${report.mode.kind}, and not ${classes.mode.kind}`
  if (builds.size > 0 && !builds.has(report.build))
    return `${name} runs build ${report.build} (Node ${report.engine}), and the group ${[...builds].join(" and ")}`
  return report.disk === undefined ? `${name} has no folder for its data` : undefined
}

function refusal(why: string): Failure {
  return new Failure(
    "refused",
    `${why}. Nothing was changed, and the group goes on with the voters that it has.`,
    "start that replica as it was rendered, with the group's build (its log says what it lacks), and run the same command again",
  )
}
