import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import type { Partition } from "@lockstep/core"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import {
  type MessagingReport,
  type ReplicaReport,
  statusReportSubject,
  statusRequestSubject,
  subscribeToStatusReports,
} from "@lockstep/runtime"

/** The facts about a group that its links record, as a majority of its voters report them. */
export interface GroupProfile {
  readonly usesMessaging: boolean
  /** The number of voters that must say the same about a channel. */
  readonly quorum: number
  readonly classes: ReadonlyArray<string>
  readonly hasWorkflows: boolean
  /** Whether the mode and the release keep runs. Runs outlive the removal of their workflow. */
  readonly mayHaveRuns: boolean
}

const POLL_MS = 5
const REQUEST_INTERVAL_MS_MIN = 20
const REQUEST_INTERVAL_MS_MAX = 250

/** Time that silent voters get to answer, before the others' word on the quorum counts without a majority. */
const MAJORITY_WAIT_MS = 1000

/**
 * Polls the status reports of a group's replicas, and tells what enough of them agree on. A faulty replica can
 * report anything, so no single report is believed unless the group's mode believes a single replica.
 */
export class OutboxSurvey implements Disposable {
  readonly #connection: Connection
  readonly #group: GroupDescriptor
  readonly #id = randomUUID()
  readonly #startedMs = performance.now()
  readonly #reports = new Map<string, ReplicaReport>()
  /** For each replica and partition, the position at which it first reported its current settings. */
  readonly #since = new Map<string, { readonly state: string; readonly position: number }>()
  readonly #unsubscribe: () => void

  constructor(connection: Connection, group: GroupDescriptor) {
    this.#connection = connection
    this.#group = group
    this.#unsubscribe = subscribeToStatusReports(connection, group.group, (subject, bytes) => {
      const report = parseReport(bytes, this.#id)
      if (report !== undefined && subject === statusReportSubject(group.group, report.replica))
        this.#reports.set(report.replica, report)
    })
  }

  /** Polls until `find` returns a value. Returns undefined at the monotonic time `untilMs`. */
  async until<Value>(find: () => Value | undefined, untilMs: number): Promise<Value | undefined> {
    for (let [nextMs, intervalMs] = [0, REQUEST_INTERVAL_MS_MIN]; ; await sleep(POLL_MS)) {
      const [found, nowMs] = [find(), performance.now()]
      if (found !== undefined || nowMs >= untilMs) return found
      if (nowMs < nextMs) continue
      this.#connection.publish(statusRequestSubject(this.#group.group), Buffer.from(this.#id))
      nextMs = nowMs + intervalMs
      intervalMs = Math.min(intervalMs * 1.5, REQUEST_INTERVAL_MS_MAX)
    }
  }

  /** The voters of a partition that have not answered. */
  silent(partition: number): ReadonlyArray<string> {
    return this.#voters(partition).filter((voter) => !this.#reports.has(voter))
  }

  /** Returns undefined until a majority of the first partition's voters agree. */
  profile(): GroupProfile | undefined {
    const reports = this.#reportsOfVoters(0)
    const alike = Map.groupBy(reports, (report) => `${quorumOf(report)} ${usesMessaging(report)}`)
    const majority = [...alike.values()].find(({ length }) => length > this.#voters(0).length / 2)
    if (majority?.[0] === undefined) return undefined
    const quorum = quorumOf(majority[0])
    const named = majority.flatMap(({ shapes = [] }) => [...new Set(shapes.map(({ type }) => type))])
    const classes = [...Map.groupBy(named, (type) => type)].filter(([, all]) => all.length >= quorum)
    return {
      usesMessaging: usesMessaging(majority[0]),
      quorum,
      classes: classes.map(([type]) => type).toSorted(),
      hasWorkflows:
        majority.filter(({ workflows }) => Object.keys(workflows ?? {}).length > 0).length >= quorum,
      mayHaveRuns:
        majority.filter(({ workflows, mode }) => workflows !== undefined && mode.decides === "votes")
          .length >= quorum,
    }
  }

  /** Returns the voters and standbys, of any partition, that have not reported support for workflows. */
  workflowSupport(): Readonly<Record<"outdated" | "silent", ReadonlyArray<string>>> {
    const members = new Set(this.#group.rosters.flatMap(({ voters, standbys }) => voters.concat(standbys)))
    const lacking = [...members].filter((name) => this.#reports.get(name)?.workflows === undefined)
    return {
      outdated: lacking.filter((name) => this.#reports.has(name)),
      silent: lacking.filter((name) => !this.#reports.has(name)),
    }
  }

  /**
   * Returns the reports that agree on a partition's latest committed settings: those of a quorum of voters, or of
   * the primary. A state machine replica counts only once it has reached the log position `lastSeq`.
   */
  committed(partition: Partition, lastSeq: number): ReadonlyArray<MessagingReport> | undefined {
    const reports = this.#reportsOfVoters(partition)
    const isOverdue = performance.now() - this.#startedMs > MAJORITY_WAIT_MS
    const quorum = this.profile()?.quorum ?? (isOverdue ? Math.max(...reports.map(quorumOf)) : Infinity)
    const committed = reports.flatMap((report) => this.#committedOf(report, partition, lastSeq) ?? [])
    return [...Map.groupBy(committed, ({ settings }) => JSON.stringify(settings)).values()]
      .filter(({ length }) => length >= quorum)
      .toSorted(([a], [b]) => (b?.settings.revision ?? 0) - (a?.settings.revision ?? 0))[0]
  }

  [Symbol.dispose](): void {
    this.#unsubscribe()
  }

  #committedOf(report: ReplicaReport, partition: Partition, lastSeq: number): MessagingReport | undefined {
    const { messaging, term, applied = 0 } = report.partitions[partition] ?? {}
    if (!Number.isSafeInteger(messaging?.settings?.revision) || messaging === undefined) return undefined
    const { settings, position, committed = -1 } = messaging
    // Under load, the newest position is never committed. A new term may use a position again.
    const [key, state] = [`${report.replica} ${partition}`, `${term?.term} ${settings.changeId}`]
    const known = this.#since.get(key)
    const since = known?.state === state ? known : { state, position }
    this.#since.set(key, since)
    const isCurrent = report.mode.decides !== "votes" || applied >= lastSeq
    return isCurrent && committed >= since.position ? messaging : undefined
  }

  #voters(partition: number): ReadonlyArray<string> {
    return this.#group.rosters[partition]?.voters ?? []
  }

  #reportsOfVoters(partition: number): ReadonlyArray<ReplicaReport> {
    return this.#voters(partition).flatMap((voter) => this.#reports.get(voter) ?? [])
  }
}

function quorumOf({ mode }: ReplicaReport): number {
  return mode.decides === "votes" ? mode.quorum : 1
}

function usesMessaging({ partitions }: ReplicaReport): boolean {
  return partitions[0]?.messaging !== undefined
}

function parseReport(bytes: Uint8Array, survey: string): ReplicaReport | undefined {
  try {
    const report = JSON.parse(Buffer.from(bytes).toString()) as ReplicaReport & { survey: unknown } // checked below
    const isValid =
      report.survey === survey &&
      Number.isSafeInteger(report.mode.quorum) &&
      report.mode.quorum > 0 &&
      report.partitions.every((partition) => typeof partition.partition === "number") &&
      (report.shapes === undefined || report.shapes.every(({ type }) => typeof type === "string"))
    return isValid ? report : undefined
  } catch {
    return undefined
  }
}
