import { setTimeout as sleep } from "node:timers/promises"
import { openConnection, UnknownGroup } from "@lockstep/nats"
import { errorMessageOf } from "../../text/failure.ts"
import { type Dissent, VoteDisagreementMonitor } from "./dissents.ts"
import {
  requestReplicaReports,
  type GroupStatusSnapshot,
  type GroupStatusQueryOptions,
  collectGroupStatus,
} from "./survey.ts"
import { type MessagingSummary, messagingProblemsOf, summariseMessaging } from "./messaging.ts"
import { type HealthProblem, type HealthAssessment, assessHealth } from "./health.ts"

/** The data shown by `lockstep status` and the console. */
export interface GroupOverview extends GroupStatusSnapshot, HealthAssessment {
  readonly timeMs: number
  /** Rate of executed calls since the previous poll. */
  readonly callsPerSecond: number | undefined
  /**
   * Recent calls for which replicas returned different results. The observer finds these calls by listening
   * to the replicas' votes, starting at its first poll. Undefined if the group's replication mode does not
   * use voting, or if this NATS user may not subscribe to the votes.
   */
  readonly dissents: ReadonlyArray<Dissent> | undefined
  /** The partitions on whose messages enough replicas have reported. Absent if there are none. */
  readonly messaging?: ReadonlyArray<MessagingSummary>
}

/** Polls the status of one group over a persistent connection. */
export interface GroupObserver extends AsyncDisposable {
  /** Polls the group once. Concurrent calls share one poll. Rejects with `UnknownGroup`. */
  look(): Promise<GroupOverview>
}

/**
 * Timeout for collecting the status of the group's logs and replicas. After it, the observer reports the log
 * as unreadable and queries only the replicas.
 */
const SURVEY_MS_MAX = 6000

/** Polls the status of several groups. */
export interface GroupsObserver extends AsyncDisposable {
  /** Polls all groups once, and returns their overviews in the order given. Rejects with `UnknownGroup`. */
  look(): Promise<ReadonlyArray<GroupOverview>>
}

/** Like {@link observeGroup}, for several groups. */
export async function observeGroups(groups: ReadonlyArray<GroupStatusQueryOptions>): Promise<GroupsObserver> {
  const observers: Array<GroupObserver> = []
  const close = async (): Promise<void> =>
    void (await Promise.all(observers.map((observer) => observer[Symbol.asyncDispose]())))
  try {
    for (const options of groups) observers.push(await observeGroup(options))
  } catch (cause) {
    await close()
    throw cause
  }
  return { look: () => Promise.all(observers.map((one) => one.look())), [Symbol.asyncDispose]: close }
}

/**
 * Connects to the servers and returns an observer of the group. Rejects with `LogUnavailable` or
 * `ServerTooOld`.
 */
export async function observeGroup(options: GroupStatusQueryOptions): Promise<GroupObserver> {
  const { group, expected = [] } = options
  let mayReadVotes = true
  const onForbidden = (_: string, subject: string): void =>
    void (mayReadVotes &&= !/^(vote|answer)\./.test(subject))
  const connection = await openConnection({ ...options, name: "lockstep-status" }, onForbidden, "messages")
  let dissentMonitor: VoteDisagreementMonitor | undefined
  let last: GroupOverview | undefined
  let inFlight: Promise<GroupOverview> | undefined

  async function look(): Promise<GroupOverview> {
    const known: Array<HealthProblem> = []
    const late = sleep(SURVEY_MS_MAX, undefined, { ref: false }).then(() =>
      Promise.reject(new Error(`no reply within ${SURVEY_MS_MAX / 1000} s`)),
    )
    const survey = await Promise.race([collectGroupStatus(connection, options), late]).catch(
      async (cause: unknown) => {
        if (cause instanceof UnknownGroup) throw cause
        const replies = await requestReplicaReports(connection, group, expected, options.patienceMs)
        const health = replies.replicas[0]?.mode.usesLog === false ? "degraded" : "down"
        known.push({ health, text: `the log cannot be read: ${errorMessageOf(cause)}` })
        return { group, rosters: last?.rosters ?? [], logs: [], ...replies }
      },
    )
    if (known.length === 0 && survey.replicas.some(({ mode }) => mode.decides === "votes"))
      dissentMonitor ??= new VoteDisagreementMonitor(connection, survey)
    const dissents = mayReadVotes ? await dissentMonitor?.latest() : undefined
    const callsPerSecond = last && rateOf(last, survey)
    const messaging = summariseMessaging(survey)
    known.push(...messaging.flatMap(messagingProblemsOf))
    return (last = {
      timeMs: Date.now(),
      ...assessHealth(survey, dissents ?? [], known),
      callsPerSecond,
      ...survey,
      dissents,
      ...(messaging.length > 0 && { messaging }),
    })
  }

  return {
    look: () => (inFlight ??= look().finally(() => (inFlight = undefined))),
    [Symbol.asyncDispose]: () => connection.close(),
  }
}

/**
 * Returns the group's calls per second between two status snapshots. In modes with voting, every replica
 * executes every call, so the highest per-replica rate is used. In other modes the per-replica rates are
 * summed. Replicas that are still replaying the log are ignored.
 */
function rateOf(before: GroupStatusSnapshot, now: GroupStatusSnapshot): number | undefined {
  const rates = now.replicas.flatMap(({ replica, clockMs, caughtUp, partitions }) => {
    const then = before.replicas.find((other) => other.replica === replica)
    if (then === undefined || !then.caughtUp || !caughtUp || clockMs <= then.clockMs) return []
    const calls = sum(partitions.map(({ executed }, i) => executed - (then.partitions[i]?.executed ?? 0)))
    return calls < 0 ? [] : [(1000 * calls) / (clockMs - then.clockMs)]
  })
  if (rates.length === 0) return undefined
  return Math.round(now.replicas[0]?.mode.decides === "votes" ? Math.max(...rates) : sum(rates))
}

function sum(numbers: ReadonlyArray<number>): number {
  return numbers.reduce((a, b) => a + b, 0)
}
