import { GroupName, Partition, partitionOf } from "@lockstep/core"
import type { Random } from "../../../scheduler/random.ts"
import type { PartitionPlace } from "../../../scenario/scenario.ts"
import type { Workload, WorkloadCall } from "../../../workloads/workload.ts"
import { Bank, Hold, RECURRING_ALARM, Shop } from "./accounts.ts"

/** Locates an actor of the linked groups. */
export interface ActorName {
  readonly group: GroupName
  readonly type: string
  readonly key: string
}

export const [BANK, SHOP] = [GroupName("bank"), GroupName("shop")]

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

/** Returns the name by which the receiver of a message knows its sender. */
export function addressOf({ group, type, key }: ActorName): string {
  return `${group}:${type}:${key}`
}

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
      if (tickets.length === 0 || random.chance(0.9)) return nextCallTo(random.pick(accounts), random)
      const { type, key } = random.pick(tickets)
      return { type, key, member: "redeem", args: [], idempotencyKey: "once" }
    },
    checkHistory: undefined,
    unmodelled: new Set(),
    invariants: new Map(),
  }
}

function nextCallTo(account: ActorName, random: Random): WorkloadCall {
  const call = (member: string, ...args: Array<unknown>): WorkloadCall => ({ key: account.key, member, args })
  const other = (): string => addressOf(random.pick(ACCOUNTS))
  const [self, dice] = [addressOf(account), random.integer(0, 99)]
  if (dice < 45) return call("pay", Array.from({ length: random.integer(1, 3) }, other), "")
  // three of the large messages do not fit into one batch
  if (dice < 52) return call("payOften", other(), random.integer(3, 5), random.chance(0.05) ? 50_000 : 0)
  if (dice < 57) return call("payAndThrow", "", other())
  if (dice < 62) return call("sendPoison", other(), other())
  if (dice < 69) return call("payLater", other(), random.pick([0, 200, 1500]))
  if (dice < 72) return call("shout", other())
  if (dice < 82) return call("setAlarm", self, random.pick(["a", "b"]), random.pick([0, 300, 1200]), 1)
  if (dice < 86) return call("setAlarm", self, RECURRING_ALARM, random.pick([100, 400]), 3)
  if (dice < 93) return call("cancelAlarm", random.pick(["a", "b", RECURRING_ALARM]))
  return call("hold", `h${random.bits()}`, random.integer(0, 1200), random.pick(["deleted", "expired"]))
}

function twoKeysIn(type: string, partition: number): ReadonlyArray<ActorName> {
  const all = Array.from("abcdefghijklmnop", (key) => ({ group: SHOP, type, key }))
  return all.filter((actor) => partitionOf(actor, { partitions: 2 }) === partition).slice(0, 2)
}
