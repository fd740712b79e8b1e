import {
  type Connection,
  type GroupDescriptor,
  type ServerLogCopyState,
  readServerLogCopyStates,
} from "@lockstep/nats"
import type { HostEvent } from "../reports/host-event.ts"
import type { LogStatus } from "../reports/replica-report.ts"

/** Interval between polls of the NATS servers. */
const POLL_MS = 30_000
const FIRST_POLL_MS = 3000
/**
 * Fraction of the log's capacity at which the `log-filling` event is emitted. Replicas with permission to
 * purge the log start truncating it earlier, when it is half full.
 */
const FILLING_FRACTION = 0.75
const FULL_FRACTION = 0.95

/**
 * Polls the NATS servers for the size and health of a group's logs. Polling is the only way to detect that a
 * log is filling up, or that one server has lost old entries that no replica is reading.
 */
export class LogStatusPoller {
  readonly #connection: Connection
  readonly #group: () => GroupDescriptor
  readonly #onEvent: (event: HostEvent & { readonly partition: number }) => void
  readonly #pollMs: number
  readonly #isHosted: ((partition: number) => boolean) | undefined
  #timer: NodeJS.Timeout | undefined
  #logs: ReadonlyArray<LogStatus> = []
  /** Conditions that have been reported, so each emits only one event. */
  readonly #reported = new Set<string>()
  #isClosed = false

  constructor(
    connection: Connection,
    group: () => GroupDescriptor,
    onEvent: (event: HostEvent & { readonly partition: number }) => void,
    {
      pollMs = POLL_MS,
      isHosted,
    }: { readonly pollMs?: number; readonly isHosted?: (partition: number) => boolean } = {},
  ) {
    this.#isHosted = isHosted
    this.#pollMs = pollMs
    this.#connection = connection
    this.#group = group
    this.#onEvent = onEvent
    this.#schedulePoll(Math.min(FIRST_POLL_MS, pollMs))
  }

  /** The status of each partition's log. Empty before the first poll. */
  get logs(): ReadonlyArray<LogStatus> {
    return this.#logs
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
  }

  #schedulePoll(ms: number): void {
    this.#timer = setTimeout(() => void this.#poll(), ms).unref()
  }

  async #poll(): Promise<void> {
    try {
      const copies = await readServerLogCopyStates(this.#connection, this.#group(), this.#isHosted)
      if (this.#isClosed) return
      // Keep the previous status of a log that cannot be read now.
      this.#logs = copies.map((found, index) => logStatusOf(found) ?? this.#logs[index] ?? UNKNOWN)
      for (const [partition, log] of this.#logs.entries()) this.#report(partition, log)
    } catch {
      // The log is unavailable. `ReplicaLogClient` reports that.
    }
    if (!this.#isClosed) this.#schedulePoll(this.#pollMs)
  }

  #report(partition: number, { bytes, bytesMax, isFull, damaged }: LogStatus): void {
    const isFilling = bytes >= FILLING_FRACTION * bytesMax
    const log = { partition, bytes, bytesMax }
    this.#reportOnce(`${partition} full`, isFull, { event: "log-full", ...log })
    this.#reportOnce(`${partition} filling`, isFilling && !isFull, { event: "log-filling", ...log })
    for (const copy of damaged)
      this.#reportOnce(`${partition} ${copy.server} ${copy.missing}`, true, {
        event: "log-damaged",
        partition,
        ...copy,
      })
  }

  #reportOnce(key: string, isActive: boolean, event: HostEvent & { readonly partition: number }): void {
    if (isActive && !this.#reported.has(key)) this.#onEvent(event)
    if (isActive) this.#reported.add(key)
    else this.#reported.delete(key)
  }
}

const UNKNOWN: LogStatus = {
  bytes: 0,
  bytesMax: Number.POSITIVE_INFINITY,
  isFull: false,
  copies: [],
  damaged: [],
}

export function logStatusOf(found: ReadonlyArray<ServerLogCopyState>): LogStatus | undefined {
  const leader = found.find(({ isLeader }) => isLeader) ?? found[0]
  if (leader === undefined) return undefined
  const { bytes, bytesMax } = leader
  const copies = found.map(({ server, missing, isLeader }) => ({ server, missing, isLeader }))
  const damaged = copies.filter(({ missing }) => missing > 0)
  return { bytes, bytesMax, isFull: bytes >= FULL_FRACTION * bytesMax, copies, damaged }
}
