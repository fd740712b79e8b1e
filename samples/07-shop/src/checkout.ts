import { type ActorContext, ActorError, Command, Query, Replicated, stateMachine } from "lockstep"
import { z } from "zod"
import { Cents, Count, Items, Key, Nothing, Total } from "./schemas.ts"

// These classes send messages to each other, so they share a module. Every message executes exactly once, and
// is kept or undone together with its sender's state. No class needs code for retries or duplicates.

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const voted = { version: 1, mode, messaging: true, onError: "rollback" } as const

/** How long an unpaid order holds its products. A real shop would allow some minutes. */
const HOLD_MS = 5000

const OrderStatus = z.enum(["reserving", "held", "paying", "declined", "paid", "expired", "sold out"])
export type OrderStatus = z.infer<typeof OrderStatus>

export interface OrderEvent {
  readonly status: OrderStatus
  readonly owner: string
  readonly cents: number
}

type OrderContext = ActorContext<OrderEvent>

/** One purchase. It holds its products until it is paid, or until the hold expires. */
@Replicated({ ...voted, name: "shop/Order", group: "shop", expiresAfter: "90 days" })
export class Order {
  status: OrderStatus | undefined = undefined
  owner = ""
  products: Array<string> = []
  /** The number of products whose stock has not answered yet. */
  awaited = 0
  cents = 0
  heldUntilMs = 0

  @Command({ args: [Key, Items], returns: Nothing })
  place(owner: string, items: Items, context: OrderContext): void {
    const entries = Object.entries(items)
    if (this.status !== undefined) throw new ActorError("AlreadyPlaced")
    if (entries.length === 0) throw new ActorError("EmptyCart")
    this.owner = owner
    this.products = entries.map(([product]) => product)
    this.awaited = entries.length
    for (const [product, count] of entries) context.send(Stock, product).hold(context.key, count)
    this.enter("reserving", context)
  }

  @Command({ allow: ["shop:shop/Stock"] })
  held(cents: number, context: OrderContext): void {
    if (this.status !== "reserving") return
    this.cents += cents
    if (--this.awaited > 0) return
    this.heldUntilMs = context.now + HOLD_MS
    this.awaitPayment("held", context)
  }

  @Command({ allow: ["shop:shop/Stock"] })
  soldOut(context: OrderContext): void {
    if (this.status === "reserving") this.release("sold out", context)
  }

  /** The hold cannot expire while the wallet decides, because its timer is cancelled in the same step. */
  @Command({ returns: Nothing })
  pay(context: OrderContext): void {
    if (this.status !== "held" && this.status !== "declined") throw new ActorError("NotPayable", this.status)
    context.cancel("hold")
    context.send(Wallet, this.owner).charge(context.key, this.cents)
    this.enter("paying", context)
  }

  @Command({ allow: ["bank:shop/Wallet"] })
  charged(context: OrderContext): void {
    for (const product of this.products) context.send(Stock, product).sell(context.key)
    this.enter("paid", context)
  }

  @Command({ allow: ["bank:shop/Wallet"] })
  declined(context: OrderContext): void {
    this.awaitPayment("declined", context)
  }

  @Command({ allow: ["shop:shop/Order"] })
  expire(context: OrderContext): void {
    this.release("expired", context)
  }

  @Query({ returns: OrderStatus.optional() })
  getStatus(): OrderStatus | undefined {
    return this.status
  }

  private awaitPayment(status: OrderStatus, context: OrderContext): void {
    context.send(Order, context.key, { at: this.heldUntilMs, name: "hold" }).expire()
    this.enter(status, context)
  }

  private release(status: OrderStatus, context: OrderContext): void {
    for (const product of this.products) context.send(Stock, product).release(context.key)
    this.enter(status, context)
  }

  private enter(status: OrderStatus, context: OrderContext): void {
    this.status = status
    context.emit({ status, owner: this.owner, cents: this.cents })
  }
}

/** The pieces of one product. */
@Replicated({ ...voted, name: "shop/Stock", group: "shop" })
export class Stock {
  priceCents = 0
  available = 0
  sold = 0
  /** Held pieces by order. */
  holds = new Map<string, number>()

  @Command({ args: [Count, Cents], returns: Nothing })
  restock(count: number, priceCents: number): void {
    this.available += count
    this.priceCents = priceCents
  }

  @Command({ allow: ["shop:shop/Order"] })
  hold(order: string, count: number, context: ActorContext): void {
    if (!(count > 0 && count <= this.available)) return context.send(Order, order).soldOut()
    this.available -= count
    this.holds.set(order, count)
    context.send(Order, order).held(count * this.priceCents)
  }

  @Command({ allow: ["shop:shop/Order"] })
  sell(order: string): void {
    this.sold += this.holds.get(order) ?? 0
    this.holds.delete(order)
  }

  @Command({ allow: ["shop:shop/Order"] })
  release(order: string): void {
    this.available += this.holds.get(order) ?? 0
    this.holds.delete(order)
  }

  @Query({ returns: z.object({ available: Total, sold: Total }) })
  count(): { readonly available: number; readonly sold: number } {
    return { available: this.available, sold: this.sold }
  }
}

/** A shopper's money. It lives in another group than the orders. */
@Replicated({ ...voted, name: "shop/Wallet", group: "bank" })
export class Wallet {
  cents = 0

  @Command({ allow: ["payments:shop/Payment"] })
  credit(cents: number): void {
    this.cents += cents
  }

  @Command({ allow: ["shop:shop/Order"] })
  charge(order: string, cents: number, context: ActorContext): void {
    if (cents > this.cents) return context.send(Order, order).declined()
    this.cents -= cents
    context.send(Order, order).charged()
  }

  @Query({ returns: Total })
  balance(): number {
    return this.cents
  }
}
