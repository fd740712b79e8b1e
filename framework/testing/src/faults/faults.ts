import type { Random } from "../simulator/random.ts"

/** Something that goes wrong at a time, and for how long. `target` is an index of replicas or clients. */
export interface Fault {
  /** One that comes over every mode, or one of the mode's own. */
  readonly kind: string
  readonly atMs: number
  readonly durationMs: number
  readonly target: number
  /** Of the kind's own making: a clock's skew, a delay, a direction. */
  readonly amount: number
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

/** Of replicas that serve callers by themselves: nothing is answered before a disk has synced; callers may reach a replica when nobody else does; and it says so when it is to end. */
export const SERVER_FAULTS = ["disk-slow", "aside", "stop"] as const

/** Faults that take something from a disk. */
export const ROBS: ReadonlySet<string> = new Set(["disk-lost", "disk-rotten", "disk-rolled-back"])

export const OTHER_FAULTS = [
  "log-away",
  "log-flaps",
  "log-full",
  "log-silent",
  "client-crash",
  "client-isolated",
  "reconnect",
  "garbage-entry",
] as const

/** Faults of the log and of clients. */
export function drawOtherFaults(
  random: Random,
  options: { readonly clients: number; readonly durationMs: number },
): ReadonlyArray<Fault> {
  const kinds = random.shuffle(OTHER_FAULTS).slice(0, random.integer(0, OTHER_FAULTS.length))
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
