import { setTimeout as sleep } from "node:timers/promises"
import { openConnection, UnknownGroup } from "@lockstep/nats"
import { reasonOf } from "../failure.ts"
import { type Dissent, Dissents } from "./dissents.ts"
import { askReplicas, type Survey, type SurveyOptions, surveyOver } from "./survey.ts"
import { type Problem, type Verdict, verdictOn } from "./verdict.ts"

/** The data shown by `lockstep status` and the status page. */
export interface Overview extends Survey, Verdict {
  readonly timeMs: number
  /** Rate of executed calls since the previous poll. */
  readonly callsPerSecond: number | undefined
  /**
   * Dissents seen since the first poll. Undefined if the replicas do not vote, or if this user may not
   * subscribe to votes.
   */
  readonly dissents: ReadonlyArray<Dissent> | undefined
}

/** Polls the status of one group over a persistent connection. */
export interface Observer extends AsyncDisposable {
  /** Polls the group once. Concurrent calls share one poll. Rejects with `UnknownGroup`. */
  look(): Promise<Overview>
}

/** If a survey takes longer than this, the replicas are queried directly, without the log. */
const SURVEY_MS_MAX = 6000

/**
 * Connects to the servers and returns an observer of the group. Rejects with `LogUnavailable` or
 * `ServerTooOld`.
 */
export async function observe(options: SurveyOptions): Promise<Observer> {
  const { group, expected = [] } = options
  let mayOverhear = true
  const onForbidden = (_: string, subject: string): void =>
    void (mayOverhear &&= !/^(vote|answer)\./.test(subject))
  const connection = await openConnection({ ...options, name: "lockstep-status" }, onForbidden, "messages")
  let overheard: Dissents | undefined
  let last: Overview | undefined
  let looking: Promise<Overview> | undefined

  async function look(): Promise<Overview> {
    const known: Array<Problem> = []
    const late = sleep(SURVEY_MS_MAX, undefined, { ref: false }).then(() =>
      Promise.reject(new Error(`no reply within ${SURVEY_MS_MAX / 1000} s`)),
    )
    const survey = await Promise.race([surveyOver(connection, options), late]).catch(
      async (cause: unknown) => {
        if (cause instanceof UnknownGroup) throw cause
        const heard = await askReplicas(connection, group, expected, options.patienceMs)
        const health = heard.replicas[0]?.mode.usesLog === false ? "degraded" : "down"
        known.push({ health, text: `the log cannot be read: ${reasonOf(cause)}` })
        return { group, rosters: last?.rosters ?? [], logs: [], ...heard }
      },
    )
    if (known.length === 0 && survey.replicas.some(({ mode }) => mode.decides === "votes"))
      overheard ??= new Dissents(connection, survey)
    const dissents = mayOverhear ? await overheard?.latest() : undefined
    const callsPerSecond = last && rateOf(last, survey)
    return (last = {
      timeMs: Date.now(),
      ...verdictOn(survey, dissents ?? [], known),
      callsPerSecond,
      ...survey,
      dissents,
    })
  }

  return {
    look: () => (looking ??= look().finally(() => (looking = undefined))),
    [Symbol.asyncDispose]: () => connection.close(),
  }
}

/**
 * Returns the calls per second between two surveys. Voting replicas all execute the same calls, so their
 * maximum is used; in other modes the rates are summed. Replayed calls are not counted.
 */
function rateOf(before: Survey, now: Survey): number | undefined {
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
