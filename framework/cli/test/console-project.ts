/** A small shop for the console's tests. On r2, a wallet rounds its fee differently. */
export const SHOP = `
import { type ActorContext, ActorError, Command, crdt, multiMaster, PNCounter, Query, Replicated, stateMachine, type Steps, Table, Workflow, type WorkflowContext } from "lockstep"
import * as z from "zod"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const round = process.env.LOCKSTEP_REPLICA === "r2" ? Math.ceil : Math.floor

@Replicated({ name: "shop/Wallet", version: 1, mode, messaging: true, onError: "rollback" })
export class Wallet {
  cents = 0
  points = 0n
  payments = new Map<string, { cents: number; fee: number; at: Date }>()
  tags = new Set(["new"])

  @Command({ args: [z.int().positive(), z.string().optional()] })
  deposit(cents: number, note: string | undefined, context: ActorContext): number {
    context.log.info("deposited", { cents, note })
    context.emit({ deposited: cents, note })
    context.send(Wallet, context.key, { after: "30 days", name: "expiry" }).expire("unused")
    return (this.cents += cents)
  }

  @Command()
  pay(order: string, cents: number, context: ActorContext): { fee: number; left: number } {
    if (cents > this.cents) throw new ActorError("InsufficientFunds", { missing: cents - this.cents })
    const fee = round(cents * 0.015)
    this.cents -= cents + fee
    this.payments.set(order, { cents, fee, at: new Date(context.now) })
    return { fee, left: this.cents }
  }

  @Command({ args: [z.bigint(), z.enum(["gold", "silver"]), z.object({ reason: z.string() })], allow: ["support"] })
  reward(points: bigint, tier: string, details: { reason: string }): bigint {
    this.tags.add(tier).add(details.reason)
    return (this.points += points)
  }

  @Command()
  expire(reason: string): void {
    throw new RangeError("cannot expire: " + reason)
  }

  @Query()
  balance(): number {
    return this.cents
  }
}

@Replicated({ name: "shop/Order", version: 1, mode, messaging: true })
export class Order {
  @Command()
  place(owner: string, cents: number, context: ActorContext): void {
    context.send(Wallet, owner).pay(context.key, cents)
  }

  @Workflow({ args: [z.string(), z.int()], allow: ["storefront"] })
  *subscribe(owner: string, trialMs: number, context: WorkflowContext): Steps<{ fee: number }> {
    const wallet = context.actor(Wallet, owner)
    yield* wallet.deposit(500, "trial credit")
    context.undo(wallet.pay(context.key, 0))
    try {
      yield* wallet.pay(context.key, 9900)
    } catch {}
    const remind = context.run("remind " + owner, () => {
      throw new RangeError("no mailbox")
    }, { backoff: "1 hour" })
    yield* context.race([context.sleep(trialMs), remind])
    return { fee: (yield* wallet.pay(context.key, 200)).fee }
  }

  @Workflow()
  *ship(order: { owner: string; address: { city: string } }, context: WorkflowContext): Steps<string> {
    yield* context.actor(Wallet, order.owner).balance()
    return order.address.city
  }

  @Workflow({ onFailure: "suspend" })
  *invoice(order: { total: number }, context: WorkflowContext): Steps<void> {
    yield* context.until(() => order.total > 0)
    yield* context.run("print", () => {
      throw new RangeError("no paper")
    }, { attempts: 1 })
  }
}

@Replicated({ name: "shop/Visitor", version: 1, mode })
export class Visitor {
  visits = 0

  @Command()
  visit(): number {
    return ++this.visits
  }
}

@Replicated({ name: "shop/Likes", version: 1, onError: "rollback", mode: multiMaster({ conflicts: crdt() }) })
export class Likes {
  count = new PNCounter()

  @Command()
  like(): number {
    this.count.add(1)
    return this.count.value
  }
}

@Replicated({ name: "shop/Shelf", version: 1, mode })
export class Shelf {
  aisle = "north"
  stock = new Table<[string, number], { count: number; price: number; note: string }>()
  returns = new Table<number, string>()

  @Command()
  fill(brand: string, count: number): void {
    for (let i = 0; i < count; i++) this.stock.set([brand, i], { count: i % 7, price: 250 + i, note: i === 2 ? brand : "" })
  }
}

export const actors = [Wallet, Order, Visitor, Likes, Shelf]
`
