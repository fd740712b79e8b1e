import type { Random } from "../scheduler/random.ts"

/** A scheduled fault. `target` is the index of a replica or a client, depending on `kind`. */
export interface Fault {
  /**
   * The type of fault, such as `"crash"`. Some types apply to every replication mode, and others to only one
   * mode.
   */
  readonly kind: string
  readonly atMs: number
  readonly durationMs: number
  readonly target: number
  /** A parameter whose meaning depends on `kind`, such as a clock skew, a delay or a direction. */
  readonly amount: number
  /** If true, `disk-rotten` leaves the replica running, and damages the next page that it reads. */
  readonly isLive?: boolean
}

export const REPLICA_FAULTS = [
  "crash",
  "pause",
  "slow",
  "isolate",
  "deaf",
  "mute",
  "consumer-lost",
  "disk-lost",
  "disk-rotten",
  "disk-rolled-back",
  "disk-full",
] as const

/**
 * Extra fault kinds for replication modes in which clients send calls directly to replicas. `disk-slow` slows
 * down disk syncs, which delays replies. `aside` cuts a replica off from its peers and the log, but not from
 * clients. `stop` shuts a replica down gracefully.
 */
export const CLIENT_FACING_REPLICA_FAULTS = ["disk-slow", "aside", "stop"] as const

/**
 * Faults that leave a replica running, but slow. `disk-hung` completes no sync until the fault ends, and reports no
 * error. A `starved` process runs for 50 ms in each 700 ms.
 */
export const SICKNESS_FAULTS: ReadonlyArray<string> = ["disk-slow", "disk-hung", "starved"]

/** Faults that destroy data on a disk. */
export const DISK_LOSS_FAULTS: ReadonlySet<string> = new Set([
  "disk-lost",
  "disk-rotten",
  "disk-rolled-back",
  "zone-lost",
  "zone-dead",
  "replica-dead",
])

export const LOG_AND_CLIENT_FAULTS = [
  "log-away",
  "log-flaps",
  "log-full",
  "log-silent",
  "client-crash",
  "client-isolated",
  "reconnect",
  "garbage-entry",
] as const

/** Generates a random schedule of log and client faults. */
export function generateLogAndClientFaults(
  random: Random,
  options: { readonly clients: number; readonly durationMs: number },
): ReadonlyArray<Fault> {
  const kinds = random
    .shuffle(LOG_AND_CLIENT_FAULTS)
    .slice(0, random.integer(0, LOG_AND_CLIENT_FAULTS.length))
  const faults: Array<Fault> = []
  if (kinds.length === 0) return faults
  const meanMs = random.pick([1000, 5000])
  const lastMs = random.pick([300, 1000, 6000])
  for (let atMs = random.exponential(meanMs); atMs < options.durationMs; atMs += random.exponential(meanMs))
    faults.push({
      kind: random.pick(kinds),
      atMs,
      durationMs: random.exponential(lastMs),
      target: random.integer(0, options.clients - 1),
      amount: random.real(),
    })
  return faults
}
