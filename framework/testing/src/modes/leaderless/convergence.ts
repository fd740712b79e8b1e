import { rowsOnDisk } from "./rows.ts"
import type { LeaderlessRun } from "./run.ts"

/**
 * Simulated time allowed for the replicas to converge. It is long enough for each replica to run anti-entropy
 * with every peer twice.
 */
const CONVERGENCE_TIMEOUT_MS = 45_000
const POLL_MS = 1000

/**
 * Runs the simulation without new calls until each actor is stored identically on the replicas that own it,
 * and on no other replica. Returns a message for each problem that remains at the timeout.
 */
export function runUntilConverged(run: LeaderlessRun): ReadonlyArray<string> {
  const { schedule } = run.world
  const untilMs = schedule.nowMs + CONVERGENCE_TIMEOUT_MS
  for (;;) {
    schedule.run(schedule.nowMs + POLL_MS)
    const waiting = unsettledReplicas(run)
    const problems = waiting.length > 0 ? waiting : misplacedRows(run)
    if (problems.length === 0 || schedule.nowMs >= untilMs + run.graceMs) return problems
  }
}

function unsettledReplicas({ world, operator }: LeaderlessRun): ReadonlyArray<string> {
  return world.replicas.flatMap(({ replica, protocol, isRetired }) => {
    if (protocol === undefined) return isRetired ? [] : `${replica} is down`
    const { roster, caughtUp, quorums } = protocol.status
    if (roster.epoch !== operator.roster.epoch)
      return `${replica} still uses an outdated roster (list of replicas), of epoch ${roster.epoch}`
    if (!caughtUp || quorums?.().isFilled !== true)
      return `${replica} has not finished fetching its assigned actors from the other replicas`
    return quorums().hints > 0
      ? `${replica} still holds undelivered hints (writes kept for replicas that were unreachable)`
      : []
  })
}

function misplacedRows({ world, operator }: LeaderlessRun): ReadonlyArray<string> {
  const disks = new Map(
    world.replicas.flatMap(({ replica, isRetired }, i) =>
      isRetired ? [] : [[replica, rowsOnDisk(world.disks[i])] as const],
    ),
  )
  return [...disks].flatMap(([replica, rows]) =>
    [...rows].flatMap(([id, row]) => {
      const { owners } = operator.ring.routeOf(id)
      if (!owners.includes(replica))
        return `${replica} stores actor ${JSON.stringify(id)}, but is not one of the replicas assigned to that actor`
      return owners
        .filter((owner) => Buffer.compare(row, disks.get(owner)?.get(id) ?? Buffer.alloc(0)) !== 0)
        .map((owner) => `actor ${JSON.stringify(id)} differs between ${owner} and ${replica}`)
    }),
  )
}
