import type { ReplicaOutput } from "../../protocol/mode.ts"
import { TICK_MS } from "../../replica/pace-monitor.ts"

/** A stall lengthens the lease for this long after its end. */
const MEMORY_MS = 600_000
/** The lease covers a stall of this many times the longest one, because the next attempt may be slower. */
const MARGIN = 2
/** A computation gets at least this share of a CPU. The rest of a longer stall may have been a pause. */
const CPU_SHARE_MIN = 1 / 4

/** A time in which a primary's process has handled no input. */
interface Stall {
  readonly endedAtMs: number
  /** The part of the stall in which a call was running and the process was computing. */
  readonly certainMs: number
  /** The part in which one of the two was true. A call may block without computing, or belong to another partition. */
  readonly likelyMs: number
}

/**
 * Remembers how long calls have blocked this process as a primary, and derives the lease that lets such a call finish.
 * Without it, the call would depose each primary in turn, and never commit.
 *
 * A paused machine must still be replaced quickly, so a stall that may have been a pause counts only once it recurs.
 * The longer lease only delays elections. The primary never serves reads on it, so safety does not depend on it.
 */
export class StallHistory {
  readonly #leaseMs: number
  readonly #emit: (output: ReplicaOutput) => void
  #stalls: ReadonlyArray<Stall> = []
  /** The process's CPU time at the last tick. */
  #cpuMs = Number.POSITIVE_INFINITY
  /** The longest time between two inputs since the last tick, while the replica was the primary. */
  #gap = { ms: 0, isInCall: false }

  constructor(leaseMs: number, emit: (output: ReplicaOutput) => void) {
    this.#leaseMs = leaseMs
    this.#emit = emit
  }

  /** The lease that the primary declares in the log. */
  get leaseMs(): number {
    if (this.#stalls.length === 0) return this.#leaseMs
    const [, recurringMs = 0] = this.#stalls.map(({ likelyMs }) => likelyMs).toSorted((a, b) => b - a)
    const longestMs = Math.max(recurringMs, ...this.#stalls.map(({ certainMs }) => certainMs))
    return this.#leaseMs + Math.ceil(MARGIN * longestMs)
  }

  /** Notes that the primary has had no input for `gap.ms`. The next tick shows how much CPU time that has taken. */
  observeGap(gap: { readonly ms: number; readonly isInCall: boolean }): void {
    if (gap.ms > this.#gap.ms) this.#gap = gap
  }

  tick(nowMs: number, cpuMs: number): void {
    const [{ ms, isInCall }, usedMs] = [this.#gap, cpuMs - this.#cpuMs]
    this.#cpuMs = cpuMs
    if (nowMs - (this.#stalls[0]?.endedAtMs ?? nowMs) > MEMORY_MS) this.#stalls = this.#stalls.slice(1)
    if (ms === 0) return
    this.#gap = { ms: 0, isInCall: false }
    const busyMs = Math.min(ms, usedMs / CPU_SHARE_MIN)
    const likelyMs = isInCall ? ms : busyMs
    if (!this.#endangersLease(likelyMs)) return
    const [certainMs, beforeMs] = [isInCall && this.#endangersLease(busyMs) ? busyMs : 0, this.leaseMs]
    this.#stalls = [...this.#stalls, { endedAtMs: nowMs, certainMs, likelyMs }]
    const { leaseMs } = this
    if (leaseMs > beforeMs)
      this.#emit({ _tag: "Report", event: { event: "lease-lengthened", blockedMs: Math.round(ms), leaseMs } })
  }

  /** A renewal may be a quarter of a lease old when a stall begins, and the next one needs time to reach the log. */
  #endangersLease(stallMs: number): boolean {
    return stallMs - TICK_MS >= this.#leaseMs / 2
  }
}
