import type { PartitionReport } from "@lockstep/runtime"
import type { Survey, Surveyed } from "../status/survey.ts"

export function reportBy(name: string, { replicas }: Survey): Surveyed | undefined {
  return replicas.find(({ replica }) => replica === name)
}

/** Why the group cannot count on these replicas now, in words. It asks more than `/ready`, which knows of one replica only. */
export function unready(names: ReadonlyArray<string>, survey: Survey): ReadonlyArray<string> {
  return names.flatMap((name) => {
    const report = reportBy(name, survey)
    if (report === undefined) return `${name} does not answer`
    const [why] = report.partitions.flatMap((partition) => faultIn(name, partition, survey) ?? [])
    if (why !== undefined) return `${name} ${why}`
    return report.live ? [] : `${name} has failed`
  })
}

function faultIn(name: string, own: PartitionReport, survey: Survey): string | undefined {
  const { halted, onProbation, caughtUp, waits, log, build, term, role, partition } = own
  if (halted !== undefined) return `has halted: ${halted.detail}`
  if (onProbation) return "is on probation"
  if (!caughtUp) return waits === undefined ? "has not caught up" : `waits: ${waits}`
  if (log?.isFull === true) return "finds the log full"
  if (role === "voter" && term?.inSync.some((one) => one === name) === false) return "is not in sync"
  if (build === undefined) return undefined
  if (build.own === build.stated && !build.executes) return "has not taken over yet"
  const isLate = survey.replicas.some(
    ({ partitions }) => (partitions[partition]?.build?.since ?? 0) > build.since,
  )
  return isLate ? "has not read which build executes" : undefined
}

/** Whether exactly these vote, in every partition. */
export function areVoters(names: ReadonlyArray<string>, { rosters }: Pick<Survey, "rosters">): boolean {
  return rosters.every(({ voters }) => voters.toSorted().join() === names.toSorted().join())
}

/** The builds that the logs state, as voters say; where none is stated, those that they run. */
export function executingBuilds({ replicas }: Survey): ReadonlySet<string> {
  return new Set(
    replicas.flatMap(({ partitions, build: own }) =>
      partitions.flatMap(({ role, caughtUp, build }) =>
        role === "voter" && caughtUp ? (build?.stated ?? own) : [],
      ),
    ),
  )
}
