import { setTimeout as sleep } from "node:timers/promises"
import type { Random } from "@lockstep/testing"
import { handOver } from "lockstep/admin"
import { NAMES, type Primary, type Site } from "./site.ts"

/**
 * A fault for the primary. For `aheadMs` before it, the backups receive nothing, and traffic in flight to
 * them is lost, so only the primary has the writes from that time.
 */
export type Strike =
  /** SIGKILL, then a restart after `forMs`. */
  | { readonly _tag: "killed"; readonly forMs: number; readonly aheadMs: number }
  /** SIGSTOP for `forMs`, which may be shorter or longer than the lease. */
  | { readonly _tag: "paused"; readonly forMs: number; readonly aheadMs: number }
  /** SIGTERM, then a restart after `forMs`. */
  | { readonly _tag: "stopped"; readonly forMs: number }
  /** An operator hands over to the first or the second of the other replicas. */
  | { readonly _tag: "handed over"; readonly to: 0 | 1 }

/** Whether the fault counts towards `--strikes`. Graceful ones are additional. */
export function isUngraceful({ _tag }: Strike): boolean {
  return _tag === "killed" || _tag === "paused"
}

/** Generates one fault, deterministically for a seed. */
export function generateStrike(random: Random): Strike {
  const _tag = random.pick([...KILLS, ...PAUSES, "stopped", "handed over"] as const)
  switch (_tag) {
    case "killed":
      return { _tag, forMs: random.integer(0, AWAY_MS_MAX), aheadMs: generateAheadMs(random) }
    case "stopped":
      return { _tag, forMs: random.integer(0, AWAY_MS_MAX) }
    case "paused": {
      const longer = Math.min(PAUSE_MS.max - PAUSE_MS.min, random.exponential(PAUSE_MS.mean))
      return { _tag, forMs: Math.round(PAUSE_MS.min + longer), aheadMs: generateAheadMs(random) }
    }
    case "handed over":
      return { _tag, to: random.pick([0, 1] as const) }
  }
}

/** Returns the category under which a fault is counted: "killed ahead". */
export function kindOf(strike: Strike): string {
  return "aheadMs" in strike && strike.aheadMs > 0 ? `${strike._tag} ahead` : strike._tag
}

/** Describes a fault: "r1 paused for 1.2 s, 0.3 s ahead". */
export function describe(strike: Strike, primary: string): string {
  if (strike._tag === "handed over") return `${primary} hands over to ${successorOf(primary, strike.to)}`
  const lead = "aheadMs" in strike && strike.aheadMs > 0 ? `, ${inSeconds(strike.aheadMs)} ahead` : ""
  return `${primary} ${strike._tag} for ${inSeconds(strike.forMs)}${lead}`
}

/** Injects the fault, waits for its duration, and undoes it. Does not wait for the group to recover. */
export async function inflict(site: Site, { process }: Primary, strike: Strike): Promise<void> {
  switch (strike._tag) {
    case "killed":
      await ahead(site, process, strike.aheadMs, () => process.kill())
      await sleep(strike.forMs)
      return process.spawn()
    case "paused":
      await ahead(site, process, strike.aheadMs, () => process.pause())
      await sleep(strike.forMs)
      return process.resume()
    case "stopped": {
      const code = await process.stop()
      if (code !== 0) throw new Error(`${process.replica} exited with code ${code} after SIGTERM`)
      await sleep(strike.forMs)
      return process.spawn()
    }
    case "handed over":
      await handOver({ servers: site.urls, to: successorOf(process.replica, strike.to) })
  }
}

/** Runs `act` after the backups have received nothing for `aheadMs`. */
async function ahead(
  site: Site,
  primary: Primary["process"],
  aheadMs: number,
  act: () => Promise<void> | void,
): Promise<void> {
  if (aheadMs === 0) return act()
  const others = NAMES.filter((name) => name !== primary.replica)
  for (const name of others) site.blockInbound(name)
  await sleep(aheadMs)
  await act()
  for (const name of others) site.reconnect(name)
}

function generateAheadMs(random: Random): number {
  if (random.chance(0.4)) return 0
  const { min, max } = random.pick([AHEAD_UNLOGGED_MS, AHEAD_UNLOGGED_MS, AHEAD_MS])
  return random.integer(min, max)
}

function inSeconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`
}

function successorOf(primary: string, to: 0 | 1): string {
  return NAMES.filter((name) => name !== primary)[to] ?? primary
}

/** Repeated entries are proportionally more likely. */
const KILLS = ["killed", "killed", "killed", "killed", "killed", "killed"] as const
const PAUSES = ["paused", "paused", "paused", "paused", "paused", "paused"] as const
const AWAY_MS_MAX = 1500
/** Spans the timeout after which a backup is out of sync. */
const AHEAD_MS = { min: 250, max: 700 }
/**
 * So short that the log may not record the acknowledged writes yet. Nothing else then hides a primary that
 * acknowledges too early.
 */
const AHEAD_UNLOGGED_MS = { min: 20, max: 250 }
const PAUSE_MS = { min: 500, mean: 1000, max: 4000 }
