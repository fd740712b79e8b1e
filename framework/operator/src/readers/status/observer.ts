import { setTimeout as sleep } from "node:timers/promises"
import { openConnection, UnknownGroup } from "@lockstep/nats"
import { type BusyActor } from "@lockstep/runtime"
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
import { agreedSlowServersOf } from "./slowness.ts"
import { type GroupLoad, loadBetween, totalRateOf } from "./load.ts"

/** The data shown by `lockstep status` and the console. */
export interface GroupOverview extends GroupStatusSnapshot, HealthAssessment {
  readonly timeMs: number
  /** Rate of executed calls since the previous poll. */
  readonly callsPerSecond: number | undefined
  readonly load?: GroupLoad
  /** The observer leaves this to those who also watch the group's activity. */
  readonly busiestActors?: ReadonlyArray<BusyActor> | undefined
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
        // A slow leader orders entries long after it has stopped describing its log.
        const findings = new Map(replies.replicas.map(({ replica, slow }) => [replica, slow]))
        const isSlow = [...agreedSlowServersOf([...findings.keys()], findings).values()].some(
          ({ part }) => part !== undefined,
        )
        const health = isSlow || replies.replicas[0]?.mode.usesLog === false ? "degraded" : "down"
        known.push({ health, text: `the log cannot be read: ${errorMessageOf(cause)}` })
        const { rosters = [], placement } = last ?? {}
        return { group, ...(placement && { placement }), rosters, logs: [], ...replies }
      },
    )
    if (known.length === 0 && survey.replicas.some(({ mode }) => mode.decides === "votes"))
      dissentMonitor ??= new VoteDisagreementMonitor(connection, survey)
    const dissents = mayReadVotes ? await dissentMonitor?.latest() : undefined
    const load = loadBetween(last?.replicas ?? [], survey.replicas)
    const messaging = summariseMessaging(survey)
    known.push(...messaging.flatMap(messagingProblemsOf))
    return (last = {
      timeMs: Date.now(),
      ...assessHealth(survey, dissents ?? [], known),
      callsPerSecond: load.partitions.length === 0 ? undefined : totalRateOf(load.partitions),
      load,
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
