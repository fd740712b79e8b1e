import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, PARTITIONS_MAX } from "@lockstep/core"
import { type Connection, describeGroup, type GroupDescriptor, openConnection } from "@lockstep/nats"
import {
  ACTIVITY,
  ACTIVITY_SECONDS_MAX,
  type ActivityQuery,
  type ActivityReport,
  ask,
  mapAnswers,
  RECENT_CALLS_MAX,
  RECENT_ERRORS_MAX,
  BUSIEST_ACTORS_MAX,
} from "@lockstep/runtime"
import * as z from "zod"
import { errorMessageOf } from "../../text/failure.ts"
import type { GroupStatusQueryOptions } from "../status/survey.ts"
import type { Activity, ActivitySource } from "./activity.ts"
import { GroupActivity, newestFirstOf } from "./group-activity.ts"

/** How long a poll waits for the replicas that answered the previous one, or for a first answer. */
const PATIENCE_MS = 700
/** How long it then waits for other replicas. */
const GRACE_MS = 20
const AWAITED_PATIENCE_MS = 2000

interface ActivityOptions extends GroupStatusQueryOptions, Pick<ActivityQuery, "onlyActors"> {
  /** Running replicas for which every poll waits, and longer. A reader that looks only once must not miss the busiest. */
  readonly awaited?: ReadonlyArray<string>
}

/**
 * Returns the recent calls, errors and figures that the replicas of some groups report to the operator. Connects on
 * the first look, which never rejects: a problem becomes a note.
 */
export function observeActivity(groups: ReadonlyArray<ActivityOptions>): ActivitySource & AsyncDisposable {
  const pollers = groups.map((options) => new ActivityPoller(options))
  return {
    look: () => pollActivity(pollers),
    trace: () => undefined,
    async [Symbol.asyncDispose]() {
      await Promise.all(pollers.map((one) => one.close()))
    },
  }
}

export async function pollActivity(pollers: ReadonlyArray<ActivityPoller>): Promise<Activity> {
  const notes = await Promise.all(pollers.map((one) => one.poll()))
  const groups = pollers.map(({ activity }) => activity)
  return {
    calls: newestFirstOf(groups.flatMap(({ calls }) => calls)).slice(0, RECENT_CALLS_MAX),
    errors: newestFirstOf(groups.flatMap(({ errors }) => errors)).slice(0, RECENT_ERRORS_MAX),
    series: groups.map(({ series }) => series),
    hasTraces: false,
    notes: [
      ...notes.flatMap((note) => note ?? []),
      ...(groups.some((one) => one.isSampled) ? [SAMPLED] : []),
    ],
  }
}

const SAMPLED =
  "Under load, only a sample of the calls is listed. The rate of calls is exact; errors and latency are estimates."

/** Asks one group's replicas for their activity. */
export class ActivityPoller {
  readonly activity: GroupActivity
  readonly #options: ActivityOptions
  readonly #patienceMs: number
  #connection: Promise<Connection> | undefined
  /** The clock of each replica that answered the previous poll. */
  #clocks: ActivityQuery["activity"] = {}
  #polling: Promise<string | undefined> | undefined
  /** Needed to sign queries. */
  #descriptor: GroupDescriptor | undefined
  #isWithheld = false
  #isClosed = false

  constructor(options: ActivityOptions) {
    this.#options = options
    this.#patienceMs = (options.awaited ?? []).length > 0 ? AWAITED_PATIENCE_MS : PATIENCE_MS
    this.activity = new GroupActivity(options.group)
  }

  /** Resolves with a note if the replicas cannot be asked. Concurrent calls share one poll. */
  poll(): Promise<string | undefined> {
    return (this.#polling ??= this.#poll().finally(() => void (this.#polling = undefined)))
  }

  async close(): Promise<void> {
    this.#isClosed = true
    const connection = await this.#connection?.catch(() => undefined)
    await connection?.close()
  }

  async #poll(): Promise<string | undefined> {
    if (this.#isClosed) return undefined
    const { group } = this.#options
    try {
      this.#connection ??= openConnection(
        { ...this.#options, name: "lockstep-activity" },
        () => undefined,
        "messages",
      )
      const connection = await this.#connection
      if (connection.key !== undefined) await this.#describe(connection)
      this.#clocks = await this.#ask(connection)
    } catch (cause) {
      this.#connection = undefined
      return `The calls of group ${group} cannot be read: ${errorMessageOf(cause)}`
    }
    if (this.#isWithheld) return `The calls and errors of group ${group} need the operator's key.`
    if (Object.keys(this.#clocks).length > 0) return undefined
    return `No replica of group ${group} reports its calls. The replicas must be running, and they answer only the operator's key.`
  }

  /** Waits only briefly, because some modes serve while JetStream is unavailable. */
  async #describe(connection: Connection): Promise<void> {
    if (this.#descriptor !== undefined) return
    const described = describeGroup(connection, GroupName(this.#options.group)).then(
      (descriptor) => void (this.#descriptor = descriptor),
      () => undefined,
    )
    await Promise.race([described, sleep(this.#patienceMs, undefined, { ref: false })])
  }

  async #ask(connection: Connection): Promise<ActivityQuery["activity"]> {
    const place = { connection, group: this.#options.group, descriptor: this.#descriptor }
    const known = Object.keys(this.#clocks).concat(this.#options.awaited ?? [])
    const reports = await ask(
      ACTIVITY,
      place,
      { activity: this.#clocks, onlyActors: this.#options.onlyActors === true },
      {
        timeoutMs: this.#patienceMs,
        validate: (report): ActivityReport => ReportSchema.parse(report),
        isEnough: (answers) => answers.size > 0 && known.every((replica) => answers.has(replica)),
        graceMs: GRACE_MS,
      },
    )
    for (const [replica, report] of reports) {
      this.activity.add(replica, report)
      this.#isWithheld = report.isWithheld
    }
    this.activity.setActors([...reports.values()].flatMap(({ actors }) => actors))
    return Object.fromEntries(mapAnswers(reports, ({ isWithheld, clockMs }) => (isWithheld ? 0 : clockMs)))
  }
}

/** The latest time that a Date can hold. */
const time = z.number().min(0).max(8.64e15)
const count = z.number().min(0)
const identity = {
  id: z.string(),
  timeMs: time,
  type: z.string(),
  key: z.string(),
  method: z.string(),
  caller: z.string(),
  traceId: z.hex().length(32).optional(),
}

/** A faulty replica can send anything. */
const ReportSchema = z.object({
  clockMs: time,
  isShared: z.boolean(),
  isWithheld: z.boolean(),
  calls: z.array(
    z.object({
      ...identity,
      kind: z.enum(["command", "query", "message", "timer"]),
      durationMs: count,
      outcome: z.enum(["returned", "threw", "failed", "refused"]),
      code: z.string().optional(),
    }),
  ),
  errors: z.array(z.object({ ...identity, stack: z.string() })),
  actors: z
    .array(z.object({ partition: count, type: z.string(), key: z.string(), callsPerSecond: count }))
    .max(BUSIEST_ACTORS_MAX),
  seconds: z
    .array(
      z.object({
        second: z.int().min(0).max(8e12),
        calls: count,
        partitions: z.array(z.tuple([count, count])).max(PARTITIONS_MAX),
        isSampled: z.boolean(),
        failed: count,
        latencies: z.array(z.tuple([count, count])).max(1000),
      }),
    )
    .max(ACTIVITY_SECONDS_MAX),
})
