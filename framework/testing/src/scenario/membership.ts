import { type Fault, REPLICA_FAULTS } from "./faults.ts"
import { Random } from "../scheduler/random.ts"
import type { Scenario } from "./scenario.ts"
import { MEMBERSHIP_CHANGE_KINDS } from "../cluster/operator.ts"

/**
 * Randomly adds spare replicas and membership changes to a scenario. Only scenarios whose faults the group
 * must tolerate (purpose `"survive"`) are eligible, and about a third of those are changed.
 *
 * The optional callback `prepare` lets a replication mode adjust the scenario first. It is called only for a
 * scenario that will be changed. It receives this function's random generator, and returns the scenario to
 * extend.
 */
export function withMembershipChanges<Of extends Scenario>(
  world: Of,
  replicas: number,
  prepare: (random: Random) => Of = () => world,
): Of {
  // a separate generator, so that this step does not shift the scenario's other random choices
  const random = new Random(`membership ${world.seed}`)
  if (world.purpose !== "survive" || !random.chance(0.35)) return world
  const spares = random.integer(1, 2)
  const { durationMs } = world
  const generated = Array.from({ length: random.integer(1, 4) }, () => ({
    kind: random.pick(MEMBERSHIP_CHANGE_KINDS),
    atMs: random.integer(durationMs / 10, (durationMs * 9) / 10),
    target: undefined,
    copiedAfterMs: random.pick([0, 50, random.exponential(1000), random.exponential(5000)]),
    isContested: random.chance(0.3),
  })).toSorted((a, b) => a.atMs - b.atMs)
  const ready = prepare(random)
  return {
    ...ready,
    spares,
    // a late spare may find the start of the log truncated
    sparesFromMs: random.pick([0, random.real() * durationMs]),
    changes: [...ready.changes, ...generated].toSorted((a, b) => a.atMs - b.atMs),
    // move some faults to spares; the number of simultaneously faulty replicas does not grow
    events: ready.events.map((event) =>
      isReplicaFault(event) && random.chance(0.3)
        ? retarget(event, replicas + random.integer(0, spares - 1))
        : event,
    ),
  }
}

function retarget(fault: Fault, target: number): Fault {
  return { ...fault, target }
}

export function isReplicaFault({ kind }: Fault): boolean {
  return REPLICA_FAULTS.some((known) => known === kind)
}
