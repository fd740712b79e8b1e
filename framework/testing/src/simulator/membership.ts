import { type Fault, REPLICA_FAULTS } from "../faults/faults.ts"
import { Random } from "./random.ts"
import { MEMBERSHIP_CHANGES, type Scenario } from "./scenario.ts"

/** The world with spare replicas and operators, and with what its mode draws for them from the same numbers. */
export function drawMembership<Of extends Scenario>(
  world: Of,
  replicas: number,
  prepared: (random: Random) => Of = () => world,
): Of {
  // of its own, so that worlds without operators are drawn as if there were none
  const random = new Random(`membership ${world.seed}`)
  if (world.purpose !== "survive" || !random.chance(0.35)) return world
  const spares = random.integer(1, 2)
  const { durationMs } = world
  const drawn = Array.from({ length: random.integer(1, 4) }, () => ({
    kind: random.pick(MEMBERSHIP_CHANGES),
    atMs: random.integer(durationMs / 10, (durationMs * 9) / 10),
    target: undefined,
    copiedAfterMs: random.pick([0, 50, random.exponential(1000), random.exponential(5000)]),
    isContested: random.chance(0.3),
  })).toSorted((a, b) => a.atMs - b.atMs)
  const ready = prepared(random)
  return {
    ...ready,
    spares,
    // by then the log may begin after what was executed first
    sparesFromMs: random.pick([0, random.real() * durationMs]),
    changes: [...ready.changes, ...drawn].toSorted((a, b) => a.atMs - b.atMs),
    // as many replicas are faulty at a time as before, and some of them are spare ones
    events: ready.events.map((event) =>
      isOfReplica(event) && random.chance(0.3)
        ? elsewhere(event, replicas + random.integer(0, spares - 1))
        : event,
    ),
  }
}

function elsewhere(fault: Fault, target: number): Fault {
  return { ...fault, target }
}

export function isOfReplica({ kind }: Fault): boolean {
  return REPLICA_FAULTS.some((known) => known === kind)
}
