import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import type { GroupName, Partition, ReplicaId, Roster } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import { MoveRefused, MoveUnfinished } from "./move.ts"
import {
  type ReplicaReport,
  reportSubject,
  subscribeToReports,
  surveySubject,
} from "../host/replica-report.ts"
import { REPORTS_MS } from "../transport/reports.ts"

const SURVEY_MS = 100

/** Why a replica is waited for in a partition, if it is. */
type Finding = readonly [replica: ReplicaId, obstacle: string | undefined]

/** An operator's view of a roster change among replicas that each hold all actors and read no log. */
export class SiteChange {
  readonly #connection: Connection
  readonly #group: GroupName
  /** The latest, by subject. */
  readonly #reports = new Map<string, ReplicaReport>()

  /** It listens as long as the connection is open. */
  constructor(connection: Connection, group: GroupName) {
    this.#connection = connection
    this.#group = group
    subscribeToReports(connection, group, (subject, bytes) => {
      try {
        const report: ReplicaReport = JSON.parse(Buffer.from(bytes).toString())
        if (Array.isArray(report.partitions)) this.#reports.set(subject, report)
      } catch {
        // not a report
      }
    })
  }

  /**
   * All wanted voters must answer, and the new ones be ready. One that stays may still be recovering, perhaps
   * from the very site that is retired, if another present voter is ready. Rejects with MoveRefused.
   */
  async mayBegin(partition: Partition, current: Roster, voters: ReadonlyArray<ReplicaId>): Promise<void> {
    const obstacles = await this.#outwait(REPORTS_MS, () => {
      const present = current.voters.map((one): Finding => [one, this.#unready(one, partition)])
      const wanted = voters.map((one): Finding => [
        one,
        current.voters.includes(one) ? this.#absent(one) : this.#unready(one, partition),
      ])
      return present.some(([, obstacle]) => obstacle === undefined) ? wanted : [...wanted, ...present]
    })
    if (obstacles.size > 0) throw new MoveRefused(partition, obstacles)
  }

  /** Resolves when all voters are ready under this roster. Rejects with MoveUnfinished. */
  async ended(partition: Partition, { epoch, voters }: Roster, deadlineMs: number): Promise<void> {
    const obstacles = await this.#outwait(deadlineMs, () =>
      voters.map((one) => [one, this.#unready(one, partition, epoch)]),
    )
    if (obstacles.size > 0) throw new MoveUnfinished(partition, obstacles)
  }

  #absent(replica: ReplicaId): string | undefined {
    const subject = reportSubject(this.#group, replica)
    const report = this.#reports.get(subject)
    if (report === undefined) return `does not answer (it is down, or may not publish on ${subject})`
    if (report.followsRosters !== true) return "runs an earlier release, and must be upgraded first"
    return report.live ? undefined : "has halted"
  }

  #unready(replica: ReplicaId, partition: Partition, epoch = 1): string | undefined {
    const absent = this.#absent(replica)
    const status = this.#reports.get(reportSubject(this.#group, replica))?.partitions[partition]
    if (absent !== undefined || status === undefined) return absent ?? "lacks this partition"
    if (status.epoch < epoch) return `follows epoch ${status.epoch}`
    return status.caughtUp ? undefined : `is not ready (${status.waits ?? "it is catching up"})`
  }

  /** Surveys until nothing is in the way, or the time is up. Returns what is left. */
  async #outwait(ms: number, look: () => ReadonlyArray<Finding>): Promise<ReadonlyMap<ReplicaId, string>> {
    for (let waitedMs = 0; ; waitedMs += SURVEY_MS) {
      const obstacles = new Map(
        look().flatMap(([replica, why]) => (why === undefined ? [] : [[replica, why]])),
      )
      if (obstacles.size === 0 || waitedMs > ms) return obstacles
      this.#connection.publish(surveySubject(this.#group), Buffer.from(randomUUID()))
      await sleep(SURVEY_MS)
    }
  }
}
