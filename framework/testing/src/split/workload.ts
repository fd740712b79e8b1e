import { type ActorContext, Command, defineActor, Query, Replicated } from "@lockstep/actor"
import { type GroupName, Table } from "@lockstep/core"
import type { Random } from "../scheduler/random.ts"
import { Account, type Ledger } from "../workloads/accounts.ts"
import { type ActorName, addressOf, BANK, nextCallTo, SHOP } from "../workloads/payments.ts"
import { changeLines } from "../workloads/tables.ts"
import type { Workload, WorkloadCall } from "../workloads/workload.ts"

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

/** Gives the accounts a table, which their calls and messages change. No oracle replays them, so a `Map` must agree. */
export function withTabledAccounts(workload: Workload): Workload {
  const { type: name, version, mode, messaging, onError } = defineActor(workload.actorClass)
  const Base = workload.actorClass as typeof StampedAccount // a mode's `Shop` or `Bank`

  @Replicated({ name, version, mode, messaging, onError })
  class TabledAccount extends Base {
    lines = new Table<string, string>()
    /** The seeds of all changes. They take less room than the lines. */
    seeds: Array<number> = []

    @Command()
    override stamp(id: string, context: ActorContext): number {
      this.#change(context.seq)
      return super.stamp(id, context)
    }

    @Command()
    override credit(
      token: string,
      amount: number,
      route: ReadonlyArray<string>,
      padding: string,
      context: ActorContext,
    ): void {
      if (this.seeds.length < CHANGES_BY_PAYMENTS_MAX) this.#change(context.seq)
      super.credit(token, amount, route, padding, context)
    }

    @Query()
    override ledger(): Ledger {
      const [ledger, expected] = [super.ledger(), new Map<string, string>()]
      for (const seed of this.seeds) changeLines(expected, seed)
      const isRight = [...this.lines].join() === Array.from(expected, String).toSorted().join()
      return isRight ? ledger : { ...ledger, anomalies: ["a table differs from a Map with the same changes"] }
    }

    #change(seq: number): void {
      const seed = (seq % 1000) * 1000 + this.seeds.length
      this.seeds.push(seed)
      changeLines(this.lines, seed)
    }
  }
  return { ...workload, actorClass: TabledAccount }
}

/** Payments come in dozens, and would make a world slow. */
const CHANGES_BY_PAYMENTS_MAX = 12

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
