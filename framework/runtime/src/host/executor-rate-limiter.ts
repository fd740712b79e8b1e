import type { RateLimitShare } from "@lockstep/core"
import { type Connection, readRateLimitsFromStreamMetadata } from "@lockstep/nats"
import { CallerRateLimiter } from "@lockstep/replication"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { callerUsageSubject, senderOfPeerSubject } from "../transport/subjects.ts"

const POLL_MS = 1000
/** Maximum delay before a replica tells its peers about the calls that it has admitted. */
const USAGE_REPORT_MS = 50

/**
 * Enforces rate limits for one partition, in the modes in which a single replica executes each call. The
 * limits come from the stream's metadata. Each replica reports the calls that it admits, and charges those of
 * its peers to its own buckets. A caller therefore gains nothing by calling several replicas.
 */
export class ExecutorRateLimiter {
  readonly #limiter = new CallerRateLimiter()
  readonly status = this.#limiter.status
  readonly #connection: Connection
  readonly #place: ReplicaLocation
  /** Number of calls admitted since the last report, by caller. */
  readonly #unreported = new Map<string, number>()
  readonly #unsubscribe: () => void
  #pollTimer: NodeJS.Timeout | undefined
  #reportTimer: NodeJS.Timeout | undefined
  #isClosed = false

  constructor(connection: Connection, place: ReplicaLocation) {
    this.#connection = connection
    this.#place = place
    const subject = callerUsageSubject(place.group, place.partition, "*")
    this.#unsubscribe = connection.subscribe(subject, (from, bytes) => {
      if (senderOfPeerSubject(from) !== place.replica) this.#charge(Buffer.from(bytes).toString())
    })
    void this.#poll()
  }

  /** Counts one call of `client`. Returns the limit if the call exceeds it, and undefined if it may run. */
  readonly throttle = (client: string): RateLimitShare | undefined => {
    const budget = this.#limiter.budgetOfClient(client)
    if (budget === undefined) return undefined
    if (!budget.bucket.take(performance.now())) {
      budget.throttled++
      return budget.bucket.share
    }
    this.#unreported.set(budget.caller, (this.#unreported.get(budget.caller) ?? 0) + 1)
    if (!this.#isClosed) this.#reportTimer ??= setTimeout(() => this.#report(), USAGE_REPORT_MS).unref()
    return undefined
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#pollTimer)
    clearTimeout(this.#reportTimer)
    this.#unsubscribe()
  }

  async #poll(): Promise<void> {
    try {
      const found = await readRateLimitsFromStreamMetadata(this.#connection, this.#place)
      this.#limiter.set(found ?? { partitions: 1, limits: [] }, performance.now())
    } catch {
      // Keep the known limits while the metadata cannot be read.
    }
    if (!this.#isClosed) this.#pollTimer = setTimeout(() => void this.#poll(), POLL_MS).unref()
  }

  /** Publishes one line per caller: its name and the number of admitted calls. */
  #report(): void {
    const { group, partition, replica } = this.#place
    const lines = [...this.#unreported].map(([caller, calls]) => `${caller} ${calls}`)
    this.#unreported.clear()
    this.#reportTimer = undefined
    const subject = callerUsageSubject(group, partition, replica)
    this.#connection.publishUnlessCongested(subject, Buffer.from(lines.join("\n")))
  }

  #charge(report: string): void {
    for (const [, caller = "", calls] of report.matchAll(/^([\w-]+) (\d{1,9})$/gm))
      this.#limiter.budgetOfCaller(caller)?.bucket.charge(Number(calls), performance.now())
  }
}
