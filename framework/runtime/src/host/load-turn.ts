import { setTimeout as sleep } from "node:timers/promises"
import { Partition } from "@lockstep/core"
import { type Connection, streamName, tryLockStream } from "@lockstep/nats"
import { until } from "../control/until.ts"
import type { GroupHost } from "./running-host.ts"

const TURN_WAIT = { timeoutMs: 600_000, intervalMs: 200 }
const GROUPS_WAIT = { timeoutMs: 10_000, intervalMs: 100, ref: false }
/** The time in which a replica learns what it has missed, and callers find a new primary. */
const SETTLE_MS = 1000

/**
 * A replica's turn to load a restored group. Loading blocks the thread, and with it the replica's other groups. They
 * mask one silent replica, so the replicas take turns. Only availability depends on this, and every wait has a limit.
 */
export class LoadTurn {
  readonly #connection: Connection
  readonly #otherGroups: () => ReadonlyArray<GroupHost>
  #lock: Disposable | undefined
  #hasBegun = false

  constructor(connection: Connection, otherGroups: () => ReadonlyArray<GroupHost>) {
    this.#connection = connection
    this.#otherGroups = otherGroups
  }

  /** Waits until no peer loads, and hands over the primary's role in the other groups. Later calls do nothing. */
  async begin(): Promise<void> {
    if (this.#hasBegun) return
    this.#hasBegun = true
    await until(() => this.#tryLock(), TURN_WAIT).catch(() => undefined) // the other group's log is unavailable
    if (this.#lock !== undefined) await handOverPrimaries(this.#otherGroups)
  }

  /** Lets the next replica begin, once this one counts again in its other groups. */
  async end(): Promise<void> {
    using lock = this.#lock
    if (lock === undefined) return
    await sleep(SETTLE_MS, undefined, { ref: false })
    await until(() => this.#otherGroups().every(isInSync), GROUPS_WAIT)
  }

  /** Returns false while a peer has the turn. */
  async #tryLock(): Promise<boolean> {
    const [first] = this.#otherGroups()
      .map(({ group }) => group.group)
      .toSorted()
    if (first === undefined) return true
    const stream = streamName(first, Partition(0))
    this.#lock = await tryLockStream(this.#connection, { stream, name: "lockstep-load" })
    return this.#lock !== undefined
  }
}

/** Hands over the primary's role before work that may block the thread for longer than a lease. */
export async function handOverPrimaries(groups: () => ReadonlyArray<GroupHost>): Promise<void> {
  const isFree = (): boolean => groups().map(handOverAll).every(Boolean)
  if (isFree()) return
  await until(isFree, GROUPS_WAIT)
  await sleep(SETTLE_MS)
}

/** Returns true if nothing was left to hand over. */
function handOverAll(group: GroupHost): boolean {
  const requests = group.status.flatMap(({ term, partition }) => {
    const to = term?.inSync.find((peer) => peer !== group.replica)
    return term?.primary === group.replica && to !== undefined ? { to, partition } : []
  })
  for (const request of requests) group.handOver(request)
  return requests.length === 0
}

function isInSync({ caughtUp, status, replica }: GroupHost): boolean {
  return caughtUp && status.every(({ term }) => term?.inSync.includes(replica) !== false)
}
