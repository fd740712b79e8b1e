import type { Fault } from "./faults.ts"
import type { Scenario } from "./scenario.ts"
import { Random } from "../scheduler/random.ts"

/** The fault's `amount` is the number of unmounted disks. */
export const UNMOUNTED_FAULT = "unmounted"
/** An operator gives one disk back in this time. */
export const REMOUNT_MS = 8000

/** Callers pause for this long before the power fails, so that no write is within a mode's window of loss. */
const PAUSE_MS = 8000

/** Replaces a scenario's faults with a power failure, after which some or all replicas start on empty folders. */
export function withUnmountedDisks(scenario: Scenario, replicas: number): Scenario {
  const random = new Random(`unmounted ${scenario.seed}`)
  const pauseAtMs = random.integer(3000, 15_000)
  const pauses = Array.from({ length: scenario.clients }, (_, target): Fault => {
    return { kind: "client-isolated", atMs: pauseAtMs, durationMs: PAUSE_MS, target, amount: 0 }
  })
  const fault: Fault = {
    kind: UNMOUNTED_FAULT,
    atMs: pauseAtMs + PAUSE_MS,
    durationMs: random.integer(1000, 12_000),
    target: 0,
    amount: random.chance(0.5) ? replicas : random.integer(1, replicas),
  }
  return {
    ...scenario,
    events: [...pauses, fault],
    durationMs: fault.atMs + fault.durationMs + replicas * REMOUNT_MS,
    network: { ...scenario.network, loss: 0, straggling: 0 },
    changes: [],
    spares: 0,
  }
}

export function hasUnmountedDisks({ events }: Scenario): boolean {
  return events.some(({ kind }) => kind === UNMOUNTED_FAULT)
}
