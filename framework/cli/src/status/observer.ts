import { setTimeout as sleep } from "node:timers/promises"
import { openConnection, UnknownGroup } from "@lockstep/nats"
import { reasonOf } from "../failure.ts"
import { type Dissent, Dissents } from "./dissents.ts"
import { askReplicas, type Survey, type SurveyOptions, surveyOver } from "./survey.ts"
import { type Problem, type Verdict, verdictOn } from "./verdict.ts"

/** All that `status` and the page show. */
export interface Overview extends Survey, Verdict {
  readonly timeMs: number
  /** Executed since the look before. */
  readonly callsPerSecond: number | undefined
  /** Since the first look. Undefined where replicas do not vote, or this user may not hear them. */
  readonly dissents: ReadonlyArray<Dissent> | undefined
}

/** Looks at one group again and again. */
export interface Observer extends AsyncDisposable {
  /** Those who ask at once share a look. Rejects with UnknownGroup. */
  look(): Promise<Overview>
}

/** Replicas are asked without the log after so long. */
const SURVEY_MS_MAX = 6000

/** Rejects with LogUnavailable or ServerTooOld. */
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
      Promise.reject(new Error("no answer")),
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

/** Replicas that vote all execute the same calls; others each their own. A replay is no calls. */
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
