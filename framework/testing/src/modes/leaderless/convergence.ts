import { rowsOn } from "./rows.ts"
import type { LeaderlessRun } from "./run.ts"

/** Anti-entropy comes to each peer within this time, twice; and so often somebody looks. Virtual milliseconds. */
const CONVERGING_MS = 45_000
const LOOK_MS = 1000

/** Lets time pass, in which nobody calls, until each actor is on the disks of its owners and on no others. Yields what is still amiss in the end. */
export function converge(run: LeaderlessRun): ReadonlyArray<string> {
  const { schedule } = run.world
  const untilMs = schedule.nowMs + CONVERGING_MS
  for (;;) {
    schedule.run(schedule.nowMs + LOOK_MS)
    const waiting = unsettled(run)
    const amiss = waiting.length > 0 ? waiting : misplaced(run)
    if (amiss.length === 0 || schedule.nowMs >= untilMs + run.graceMs) return amiss
  }
}

function unsettled({ world, operator }: LeaderlessRun): ReadonlyArray<string> {
  return world.replicas.flatMap(({ replica, protocol, isRetired }) => {
    if (protocol === undefined) return isRetired ? [] : `${replica} is down`
    const { roster, caughtUp, quorums } = protocol.status
    if (roster.epoch !== operator.roster.epoch) return `${replica} is in epoch ${roster.epoch}`
    if (!caughtUp || quorums?.().isFilled !== true) return `${replica} is not filled`
    return quorums().hints > 0 ? `${replica} holds hints` : []
  })
}

function misplaced({ world, operator }: LeaderlessRun): ReadonlyArray<string> {
  const disks = new Map(
    world.replicas.flatMap(({ replica, isRetired }, i) =>
      isRetired ? [] : [[replica, rowsOn(world.disks[i])] as const],
    ),
  )
  return [...disks].flatMap(([replica, rows]) =>
    [...rows].flatMap(([id, row]) => {
      const { owners } = operator.ring.routeOf(id)
      if (!owners.includes(replica)) return `${replica} keeps ${JSON.stringify(id)}, and does not own it`
      return owners
        .filter((owner) => Buffer.compare(row, disks.get(owner)?.get(id) ?? Buffer.alloc(0)) !== 0)
        .map((owner) => `${JSON.stringify(id)} at ${owner} is not what it is at ${replica}`)
    }),
  )
}
