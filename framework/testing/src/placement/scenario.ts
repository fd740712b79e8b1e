import { SESSION_LIMITS } from "@lockstep/core"
import type { MembershipChange } from "../cluster/operator.ts"
import { type Fault, REPLICA_FAULTS } from "../scenario/faults.ts"
import type { Scenario } from "../scenario/scenario.ts"
import { EFFECTIVELY_UNLIMITED, type Random } from "../scheduler/random.ts"

/**
 * A partition of a placed group. The world's replicas are the machines that a manifest can name, and each of the
 * `changes` edits the manifest. Its `copiedAfterMs` is the time for which its operator is killed.
 */
export interface PlacedScenario extends Scenario {
  readonly pool: {
    /** Replica i is in zone i mod `zones`. */
    readonly zones: number
    readonly voters: number
    /** The number of partitions that the planner places. Only the first one runs. */
    readonly partitions: number
    /** The mean interval at which a replica reads the roster. */
    readonly rereadMs: number
  }
}

/**
 * Faults of machines. A zone that is down returns with its disks, and one that is lost returns without them. A dead
 * zone or replica never returns.
 */
export const POOL_FAULTS = ["zone-down", "zone-lost", "zone-dead", "replica-dead"] as const

/** The number of a partition's voters that one zone may hold. */
export function zoneShareOf({ pool }: Pick<PlacedScenario, "pool">): number {
  return Math.ceil(pool.voters / pool.zones)
}

/** Places a world of `replicas` voters in a pool, and adds edits of the manifest and faults of machines. */
export function withPool<Of extends Scenario>(
  world: Of,
  layout: { readonly replicas: number; readonly voters: number; readonly zones: number },
  random: Random,
): Of & PlacedScenario {
  const { replicas, voters, zones } = layout
  const pool = { zones, voters, partitions: random.integer(1, 6), rereadMs: random.pick([100, 300, 1000]) }
  const size = 2 * zones * zoneShareOf({ pool })
  const durationMs = random.integer(5000, 12_000)
  const faultOf = (kinds: ReadonlyArray<string>): Fault => ({
    kind: random.pick(kinds),
    atMs: random.integer(1000, durationMs - 1),
    durationMs: random.exponential(2000),
    target: random.integer(0, size - 1),
    amount: random.real(),
  })
  const changeAt = (atMs: number): MembershipChange => ({
    kind: random.pick(["replace", "replace", "add", "remove"]),
    atMs,
    target: random.chance(0.3) ? undefined : random.integer(0, zones - 1),
    copiedAfterMs: random.pick([0, random.exponential(300), random.exponential(2000)]),
    isContested: false,
  })
  const events = [
    ...world.events.filter(({ atMs }) => atMs < durationMs),
    ...Array.from({ length: random.integer(0, 2) }, () => faultOf(POOL_FAULTS)),
    ...Array.from({ length: random.integer(0, 6) }, () => faultOf([...REPLICA_FAULTS, "disk-slow"])),
  ]
  return {
    ...world,
    pool,
    durationMs,
    operations: Math.ceil(world.operations / 5),
    callersPerClient: Math.min(world.callersPerClient, 2),
    clients: Math.min(world.clients, 2),
    sessionLimits: SESSION_LIMITS,
    checkpointEveryBatches: random.pick([3, 10, 30]),
    truncationMargin: random.pick([EFFECTIVELY_UNLIMITED, 0, 0, 5]),
    staleRosterRate: random.pick([0, 0.1, 0.3]),
    spares: size - replicas,
    sparesFromMs: 0,
    events: events.toSorted((a, b) => a.atMs - b.atMs),
    changes: Array.from({ length: random.integer(1, 4) }, () => changeAt(random.integer(0, durationMs - 1))),
  }
}
