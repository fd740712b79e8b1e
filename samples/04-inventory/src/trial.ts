import { setTimeout as sleep } from "node:timers/promises"
import { connect } from "lockstep"
import { Carrier } from "./carrier.ts"
import { type Comparison, compare } from "./comparison.ts"
import { Customers } from "./customers.ts"
import { Group, type Term } from "./group.ts"
import type { Replication } from "./inventory.ts"

/** The result of killing the primary under one replication setting. */
export interface Trial extends Comparison {
  readonly replication: Replication
  readonly killed: string
  /** The term that followed the failover. */
  readonly failover: Term
  /** Time from the kill until the new primary's first acknowledged reservation. */
  readonly failoverGapMs: number
  /** Number of unknown outcomes that a customer retried. `gaveUp` counts the others. */
  readonly askedAgain: number
  readonly gaveUp: number
}

/**
 * How long the backups are cut off. After 500 ms they would be out of sync and could not become the primary.
 */
const AHEAD_MS = 200
const LOAD_MS = 1000

export async function runTrial(server: string, replication: Replication): Promise<Trial> {
  await using group = await Group.start(server, replication)
  // One command per batch, so that the loss window, which counts batches, also counts reservations.
  const limits = { batchCommandsMax: 1 }
  await using client = await connect({ servers: server, group: replication, limits })
  const customers = new Customers(client, replication)
  await sleep(LOAD_MS)

  const killed = await group.primary({ inSync: 3 })
  await group.isolateAndKill(killed, { aheadMs: AHEAD_MS })
  const killedAtMs = performance.now()
  await group.primary({ inSync: 2 })
  await sleep(LOAD_MS)
  await customers.stop()

  const reserved = await customers.reserved()
  using carrier = new Carrier(group.carrierFile)
  const { acknowledgements: answers, askedAgain, gaveUp } = customers
  const terms = group.terms()
  const failover = terms.at(-1)
  const served = answers.find(({ reservation }) => reservation.by === failover?.primary)
  if (failover === undefined || served === undefined)
    throw new Error("No reservation succeeded after the failover.")
  return {
    replication,
    killed,
    failover,
    failoverGapMs: Math.round(served.atMs - killedAtMs),
    askedAgain,
    gaveUp,
    ...compare({
      replication,
      killed,
      terms,
      acknowledged: answers.map(({ reservation }) => reservation),
      reserved,
      bookings: carrier.bookings(),
    }),
  }
}
