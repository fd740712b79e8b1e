import { type Connection, type GroupDescriptor, type LogCopy, readCopies } from "@lockstep/nats"
import type { HostEvent } from "./events.ts"

/** What the servers say of one log. */
export interface LogStatus {
  readonly bytes: number
  /** Infinity where it has no bound. */
  readonly bytesMax: number
  /** There is no room for more, or next to none: calls are refused. */
  readonly isFull: boolean
  /** Every server that was heard, and how many entries its copy lacks, at least; and those whose copy lacks any. */
  readonly copies: ReadonlyArray<CopyStatus>
  readonly damaged: ReadonlyArray<CopyStatus>
}

export type CopyStatus = Pick<LogCopy, "server" | "missing" | "isLeader">

/** How often the servers are asked, milliseconds; and the first time. */
const WATCH_MS = 30_000
const FIRST_MS = 3000
/** Parts of a log's room. Replicas that may truncate begin at half of it. */
const FILLING = 0.75
const FULL = 0.95

/** Looks from time to time at what the servers say of the logs of a group: nothing else tells that one fills up, or that a copy has lost entries which nobody has read since. */
export class LogWatch {
  readonly #connection: Connection
  readonly #group: GroupDescriptor
  readonly #onEvent: (event: HostEvent & { readonly partition: number }) => void
  #timer: NodeJS.Timeout | undefined
  #logs: ReadonlyArray<LogStatus> = []
  /** What was said of each log, so that it is said once. */
  readonly #told = new Set<string>()
  #isClosed = false

  constructor(
    connection: Connection,
    group: GroupDescriptor,
    onEvent: (event: HostEvent & { readonly partition: number }) => void,
  ) {
    this.#connection = connection
    this.#group = group
    this.#onEvent = onEvent
    this.#again(FIRST_MS)
  }

  /** By partition; nothing before the first look. */
  get logs(): ReadonlyArray<LogStatus> {
    return this.#logs
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
  }

  #again(ms: number): void {
    this.#timer = setTimeout(() => void this.#look(), ms).unref()
  }

  async #look(): Promise<void> {
    try {
      const copies = await readCopies(this.#connection, this.#group)
      if (this.#isClosed) return
      // what cannot be read at this moment is as it was
      this.#logs = copies.map((found, index) => statusOf(found) ?? this.#logs[index] ?? UNKNOWN)
      for (const [partition, log] of this.#logs.entries()) this.#tell(partition, log)
    } catch {
      // the log is away, and whoever follows it says so
    }
    if (!this.#isClosed) this.#again(WATCH_MS)
  }

  #tell(partition: number, { bytes, bytesMax, isFull, damaged }: LogStatus): void {
    const isFilling = bytes >= FILLING * bytesMax
    const log = { partition, bytes, bytesMax }
    this.#once(`${partition} full`, isFull, { event: "log-full", ...log })
    this.#once(`${partition} filling`, isFilling && !isFull, { event: "log-filling", ...log })
    for (const copy of damaged)
      this.#once(`${partition} ${copy.server} ${copy.missing}`, true, {
        event: "log-damaged",
        partition,
        ...copy,
      })
  }

  #once(what: string, isSo: boolean, event: HostEvent & { readonly partition: number }): void {
    if (isSo && !this.#told.has(what)) this.#onEvent(event)
    if (isSo) this.#told.add(what)
    else this.#told.delete(what)
  }
}

const UNKNOWN: LogStatus = {
  bytes: 0,
  bytesMax: Number.POSITIVE_INFINITY,
  isFull: false,
  copies: [],
  damaged: [],
}

export function statusOf(found: ReadonlyArray<LogCopy>): LogStatus | undefined {
  const leader = found.find(({ isLeader }) => isLeader) ?? found[0]
  if (leader === undefined) return undefined
  const { bytes, bytesMax } = leader
  const copies = found.map(({ server, missing, isLeader }) => ({ server, missing, isLeader }))
  const damaged = copies.filter(({ missing }) => missing > 0)
  return { bytes, bytesMax, isFull: bytes >= FULL * bytesMax, copies, damaged }
}
