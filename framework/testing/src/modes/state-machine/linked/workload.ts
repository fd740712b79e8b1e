import { Partition, partitionOf } from "@lockstep/core"
import type { PartitionPlace } from "../../../scenario/scenario.ts"
import type { Workload } from "../../../workloads/workload.ts"
import { Bank, Hold, Shop } from "../../../workloads/accounts.ts"
import { type ActorName, BANK, nextCallTo, SHOP } from "../../../workloads/payments.ts"

export const BANK_PLACE: PartitionPlace = {
  group: BANK,
  partition: Partition(0),
  partitions: 1,
  logId: "bank-0",
}

/** All accounts. If the shop has two partitions, each has two of them. */
export const ACCOUNTS: ReadonlyArray<ActorName> = [
  ...["x", "y"].map((key) => ({ group: BANK, type: "Bank", key })),
  ...[0, 1].flatMap((partition) => twoKeysIn("Shop", partition)),
]

const TICKETS: ReadonlyArray<ActorName> = [0, 1].flatMap((partition) => twoKeysIn("Hold", partition))

export function isHostedAt(actor: ActorName, { group, partition, partitions }: PartitionPlace): boolean {
  return actor.group === group && partitionOf(actor, { partitions }) === partition
}

/** Returns the classes of one partition, and the calls to its actors. */
export function transfersAt(place: PartitionPlace): Workload {
  const accounts = ACCOUNTS.filter((account) => isHostedAt(account, place))
  const tickets = TICKETS.filter((ticket) => isHostedAt(ticket, place))
  return {
    name: "transfers",
    ...(place.group === BANK ? { actorClass: Bank } : { actorClass: Shop, otherClasses: [Hold] }),
    determinism: "guarded",
    next: (random) => {
      if (tickets.length === 0 || random.chance(0.9))
        return nextCallTo(random.pick(accounts), ACCOUNTS, random)
      const { type, key } = random.pick(tickets)
      return { type, key, member: "redeem", args: [], idempotencyKey: "once" }
    },
    checkHistory: undefined,
    unmodelled: new Set(),
    invariants: new Map(),
  }
}

function twoKeysIn(type: string, partition: number): ReadonlyArray<ActorName> {
  const all = Array.from("abcdefghijklmnop", (key) => ({ group: SHOP, type, key }))
  return all.filter((actor) => partitionOf(actor, { partitions: 2 }) === partition).slice(0, 2)
}
