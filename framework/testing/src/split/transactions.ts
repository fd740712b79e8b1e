import { type ActorClass, type ActorContext, Command, defineActor, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { accountsOf, type StampedAccount } from "./workload.ts"
import { Hold, HOLD_AMOUNT, type HoldEnding, type Ledger } from "../workloads/accounts.ts"
import { SHOP } from "../workloads/payments.ts"
import { plainResultOf } from "../workloads/transactions.ts"
import type { Workload } from "../workloads/workload.ts"

const TILLS = ["x", "y", "z"]

/** Keeps a part of an account's money, under the account's tag. */
@Replicated({ name: "Till", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Till {
  balance = 0

  @Command()
  add(amount: number, context: ActorContext): void {
    this.balance += amount
    if (this.balance < 0) throw new ActorError("Empty")
    if (this.balance === 0) context.delete()
  }

  @Query()
  read(): number {
    return this.balance
  }
}

/** Turns some of the shop's calls and messages into transactions. Money is conserved only if each is atomic. */
export function withTransactingAccounts(workload: Workload): Workload {
  return {
    ...workload,
    actorClass: transactingClassOf(workload.actorClass),
    otherClasses: [...(workload.otherClasses ?? []), Till],
    next(random) {
      if (random.chance(0.9)) return workload.next(random)
      const [key = "", to] = random.shuffle(accountsOf(SHOP).map((account) => account.key))
      return { key, member: "lend", args: [to] }
    },
  }
}

function transactingClassOf(shop: ActorClass): ActorClass {
  const { type: name, version, mode, messaging, onError } = defineActor(shop)
  const Base = shop as typeof StampedAccount // the class `Shop`

  @Replicated({ name, version, mode, messaging, onError })
  class TransactingAccount extends Base {
    /** The money that the tills must hold. */
    saved = 0

    @Command({ transaction: "tag" })
    override stamp(id: string, context: ActorContext): number {
      this.#save(context)
      return super.stamp(id, context)
    }

    @Command({ transaction: "tag" })
    override credit(
      token: string,
      amount: number,
      route: ReadonlyArray<string>,
      padding: string,
      context: ActorContext,
    ): void {
      this.#save(context)
      super.credit(token, amount, route, padding, context)
    }

    /** The callee sets timers, whose handlers return the money. */
    @Command({ transaction: "tag" })
    override hold(key: string, afterMs: number, ending: HoldEnding, context: ActorContext): void {
      context.call(Hold, context.key + key).take(HOLD_AMOUNT, afterMs, ending)
      this.balance -= HOLD_AMOUNT
      this.holds.push(context.key + key)
    }

    /** No operator could split such a group, but a deployment may race the split. Replicas must then refuse the call. */
    @Command({ transaction: "group" })
    lend(to: string, context: ActorContext): void {
      this.balance -= 3
      context.call(this.constructor as ActorClass<StampedAccount>, to).refund(3) // this class
    }

    @Query({ transaction: "tag" })
    override ledger(context?: ActorContext): Ledger {
      const ledger = super.ledger()
      return { ...ledger, balance: ledger.balance + (context === undefined ? 0 : sumOfTills(context)) }
    }

    #save(context: ActorContext): void {
      if (sumOfTills(context) !== this.saved) this.complain("the tills differ from their account's record")
      for (const amount of [2, -2, -1, 1]) {
        const till = TILLS[Math.floor(context.random() * TILLS.length)]
        try {
          context.call(Till, context.key + till).add(amount)
          this.balance -= amount
          this.saved += amount
        } catch {
          // the till is empty
        }
      }
    }
  }
  return TransactingAccount
}

function sumOfTills(context: ActorContext): number {
  return TILLS.reduce((sum, till) => sum + plainResultOf(context.call(Till, context.key + till).read()), 0)
}
