import { type ActorContext, Command, Query } from "@lockstep/actor"
import type { GroupName } from "@lockstep/core"
import type { Random } from "../scheduler/random.ts"
import { Account } from "../workloads/accounts.ts"
import { type ActorName, addressOf, BANK, nextCallTo, SHOP } from "../workloads/payments.ts"
import type { WorkloadCall } from "../workloads/workload.ts"

export const GROUPS = [SHOP, BANK] as const

/** The keys begin with tags, which count only in some groups. */
export const ACCOUNTS: ReadonlyArray<ActorName> = [
  ...Array.from("abcdef", (tag) => ({ group: SHOP, type: "Shop", key: `{${tag}}` })),
  ...Array.from("abcd", (tag) => ({ group: BANK, type: "Bank", key: `{${tag}}` })),
]

/** An account that also records its callers' commands. A mode derives the classes `Shop` and `Bank` from it. */
export class StampedAccount extends Account {
  stampIds: Array<string> = []
  lastSeq = 0

  /** Returns the number of earlier stamps. */
  @Command()
  stamp(id: string, context: ActorContext): number {
    if (context.seq < this.lastSeq)
      this.complain(`context.seq has gone back from ${this.lastSeq} to ${context.seq}`)
    this.lastSeq = context.seq
    return this.stampIds.push(id) - 1
  }

  /** The timer fires at once, and its message then waits behind the payments. */
  @Command()
  payBehindQueue(self: string, to: string, context: ActorContext): void {
    this.payOften(self, 16, 0, context)
    this.payLater(to, 0, context)
  }

  @Query()
  stamps(): ReadonlyArray<string> {
    return this.stampIds
  }
}

/** Generates a call to an actor of the group. The shop also hosts the class `Hold`. */
export function nextCallIn(group: GroupName, random: Random): WorkloadCall {
  const [account, dice] = [random.pick(accountsOf(group)), random.real()]
  if (dice < 0.2) return { key: account.key, member: "stamp", args: [random.bits().toString(36)] }
  // A few pairs of accounts exchange many payments, so that a change of their order shows.
  if (dice > 0.8) {
    const payee = random.pick(ACCOUNTS.filter(({ key }) => key === "{c}"))
    return { key: random.pick(["{a}", "{b}"]), member: "pay", args: [[addressOf(payee)], ""] }
  }
  if (dice < 0.3 && group === SHOP)
    return {
      type: "Hold",
      key: random.pick(["s", "t", "u"]),
      member: "redeem",
      args: [],
      idempotencyKey: "once",
    }
  return nextCallTo(account, ACCOUNTS, random)
}

/** Generates a call that leaves waiting messages behind, one of them from a timer. */
export function nextQueueingCallIn(group: GroupName, random: Random): WorkloadCall {
  const [from, to] = [random.pick(accountsOf(group)), random.pick(accountsOf(group))]
  return { key: from.key, member: "payBehindQueue", args: [addressOf(from), addressOf(to)] }
}

export function accountsOf(group: GroupName): ReadonlyArray<ActorName> {
  return ACCOUNTS.filter((account) => account.group === group)
}
