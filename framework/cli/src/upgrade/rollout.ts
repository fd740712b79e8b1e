import { blockerIn } from "@lockstep/operator"
import { describeStuckCall, stuckCallsOf } from "@lockstep/operator/readers"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { partitionReportIn } from "@lockstep/runtime"
import { activeBuildIdsOf, describeUnreadyReplicas, findReplicaReport } from "../deployment/readiness.ts"
import { print } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import type { GroupWatch, SurveyedGroup } from "./group-watch.ts"
import { type GroupUpgrade, previousReleaseOf, runsTarget } from "./plan.ts"
import type { Restarter } from "./restart.ts"
import { SurgeVoter } from "./surge.ts"
import type { UpgradeTarget } from "./target.ts"
import { hasLeftovers, replaceVoters, setVoters } from "./voters.ts"

interface RolloutOptions {
  readonly target: UpgradeTarget
  readonly groups: ReadonlyArray<GroupUpgrade>
  /** The groups that get the surge voter. */
  readonly surged: ReadonlyArray<GroupUpgrade>
  readonly watch: GroupWatch
  readonly restarter: Restarter
}

const RESTARTS_AT_ONCE_MAX = 8

/** Restarts each outdated replica process once, and only while all other replicas of all groups are ready. */
export class Rollout {
  readonly #options: RolloutOptions
  readonly #surge: SurgeVoter
  readonly #restarted: Array<string> = []

  constructor(options: RolloutOptions) {
    this.#options = options
    this.#surge = new SurgeVoter(options.target, options.watch)
  }

  async run(): Promise<void> {
    const { watch } = this.#options
    const obstacles = await watch.waitFor((all) => [
      ...new Set(all.flatMap(describeOtherUpgrade)),
      ...this.#obstaclesIn(all),
    ])
    if (obstacles !== undefined)
      throw new Failure("refused", `${obstacles}. No replica was restarted.`, "lockstep status")
    const failure = await this.#change().then(() => undefined, errorMessageOf)
    // an interruption ends this wait early
    if (failure !== undefined) await this.#surge.outlast(failure).catch(() => undefined)
    const leftovers = await this.#surge.leave()
    if (failure !== undefined) throw await this.#unfinished([failure, ...leftovers].join("; "))
    if (leftovers.length > 0)
      throw new Failure(
        "unfinished",
        `all replicas run the new code, but ${leftovers.join("; ")}`,
        "check lockstep status, then run the same command again",
      )
  }

  async #change(): Promise<void> {
    const { groups, surged, watch, restarter } = this.#options
    for (const group of groups) await replaceVoters(group, watch)
    await this.#surge.join(surged)
    for (const group of groups)
      if (hasLeftovers(group) && !this.#surge.votesIn(group)) await setVoters(group, group.deployment.names)
    for (let last: ReadonlyArray<string> = []; ;) {
      let next: ReadonlyArray<string> = []
      const obstacles = await watch.waitFor((all) => {
        next = this.#nextOf(all)
        return this.#obstaclesIn(all)
      })
      if (obstacles !== undefined) throw new Error(obstacles)
      for (const name of last) print(`restart ${name}`)
      await this.#surge.leaveIfFailed()
      if (next.length === 0) return
      this.#restarted.push(...(last = next))
      const restarts = next.map((name) => restarter.restart(name, watch.signal))
      await Promise.allSettled(restarts)
      await Promise.all(restarts)
    }
  }

  /** The first replica restarts alone, because the new code may not start at all. */
  #nextOf(all: ReadonlyArray<SurveyedGroup>): ReadonlyArray<string> {
    const left = outdatedReplicas(all).filter((name) => !this.#restarted.includes(name))
    const mayOverlap = this.#options.restarter.isAutomatic && all.some(({ group }) => group.isPlaced)
    const isProven = this.#restarted.length > 0
    return independentOf(left, all).slice(0, mayOverlap && isProven ? RESTARTS_AT_ONCE_MAX : 1)
  }

  /** Returns the reasons why the next replica must not restart yet, or why the rollout is not complete. */
  #obstaclesIn(all: ReadonlyArray<SurveyedGroup>): ReadonlyArray<string> {
    const next = this.#nextOf(all)
    return all.flatMap(({ group, survey }) => {
      const unchanged = survey.replicas
        .filter((one) => this.#restarted.includes(one.replica) && !runsTarget(one, group))
        .map(({ replica, build, release }) =>
          build === group.build
            ? `${replica} runs ${release === undefined ? "no release" : `release ${release}`} instead of release ${group.release}`
            : `${replica} runs build ${build} instead of ${group.build}`,
        )
      const others = group.deployment.names.filter((name) => !next.includes(name))
      return [
        ...[...unchanged, ...describeUnreadyReplicas(others, survey)].map((text) => group.label + text),
        ...this.#surge.describeUnready({ group, survey }),
      ]
    })
  }

  async #unfinished(why: string): Promise<Failure> {
    const { watch, groups, restarter } = this.#options
    const states = await watch.survey().then(
      (all) => all.flatMap(describeAvailability),
      () => [],
    )
    const previous = previousReleaseOf(groups)
    const undo =
      previous === undefined
        ? "restore the code that ran before and then run lockstep upgrade"
        : `run it with --release ${previous}`
    return new Failure(
      "unfinished",
      [`${why.replace(/\.$/, "")}. No more replicas will be restarted.`, ...states].join(" "),
      `check the output of the replica named above. ${restarter.advice}To continue, run the same command again. To undo it, ${undo}, unless the new build has already stored a later version of a class`,
    )
  }
}

function describeOtherUpgrade({ group, survey }: SurveyedGroup): ReadonlyArray<string> {
  const blocker = blockerIn(survey, "rollout", group.deployment.names)
  if (blocker === undefined) return []
  return [survey.tooOld === undefined ? `another ${blocker.found}` : blocker.found]
}

/** Returns the replicas that do not run the target, in restart order: unready replicas first, primaries last. */
export function outdatedReplicas(all: ReadonlyArray<SurveyedGroup>): ReadonlyArray<string> {
  const rank = (name: string): number => {
    const own = all.filter(({ group }) => group.deployment.names.includes(name))
    if (own.some(({ survey }) => describeUnreadyReplicas([name], survey).length > 0)) return -1
    const partitions = own.flatMap(({ survey }) => findReplicaReport(name, survey)?.partitions ?? [])
    return partitions.filter(({ term }) => term?.isPrimary === true).length
  }
  const outdated = all.flatMap(({ group, survey }) =>
    group.deployment.names.filter((name) => !runsTarget(findReplicaReport(name, survey), group)),
  )
  return [...new Set(outdated)].toSorted((a, b) => rank(a) - rank(b))
}

/** Returns the first of these replicas, and each further one that shares no partition with one before it. */
function independentOf(
  names: ReadonlyArray<string>,
  all: ReadonlyArray<SurveyedGroup>,
): ReadonlyArray<string> {
  const memberships = all.flatMap(({ group, survey }): ReadonlyArray<ReadonlyArray<string>> =>
    group.isPlaced
      ? survey.rosters.map(({ voters, standbys }) => voters.concat(standbys))
      : [group.deployment.names],
  )
  const excluded = new Set<string>()
  return names.filter((name) => {
    if (excluded.has(name)) return false
    for (const peer of memberships.filter((members) => members.includes(name)).flat()) excluded.add(peer)
    return true
  })
}

function describeAvailability({ group, survey }: SurveyedGroup): ReadonlyArray<string> {
  const { names, classes } = group.deployment
  if (classes.mode.traits.decides !== "votes") return []
  const [stuck] = stuckCallsOf(survey).map(describeStuckCall)
  if (stuck !== undefined)
    return [
      `${group.label}The group cannot serve all calls: ${printable(stuck.found)}. First ${stuck.remedy}.`,
    ]
  const executesIn = (partition: number) => (name: string) => {
    const { build, caughtUp } = partitionReportIn(findReplicaReport(name, survey), partition) ?? {}
    return names.includes(name) && build?.executes === true && caughtUp === true
  }
  const length = Math.min(
    ...survey.rosters.map(({ voters }, index) => voters.filter(executesIn(index)).length),
  )
  const builds = [...activeBuildIdsOf(survey)].join(" and ")
  return [
    length >= classes.mode.quorum
      ? `${group.label}Build ${builds} is serving calls.`
      : `${group.label}The group cannot serve calls: too few replicas run the same code version to form a quorum.`,
  ]
}
