import {
  type ActorContext,
  ActorError,
  Command,
  Query,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { z } from "zod"
import { Provider } from "./provider.ts"
import { Items, Key, Nothing, Receipt, Seconds } from "./schemas.ts"
import { Stock } from "./stock.ts"
import { Wallet } from "./wallet.ts"

const OrderStatus = z.enum(["placed", "held", "confirmed", "paid", "undone"])
export type OrderStatus = z.infer<typeof OrderStatus>

export interface OrderEvent {
  readonly status: OrderStatus
  readonly owner: string
  readonly cents: number
}

type OrderContext = ActorContext<OrderEvent>

/** One purchase. */
@Replicated({
  name: "shop/Order",
  group: "shop",
  messaging: true,
  events: { allow: "anyone" },
  expiresAfter: "90 days",
})
export class Order {
  status: OrderStatus | undefined = undefined
  owner = ""
  cents = 0;

  /**
   * The whole purchase. If a step is refused, or the run is cancelled, the `undo` steps run in reverse order. A bug,
   * or a provider that stays down, suspends the run until it is resumed.
   */
  @Workflow({ args: [Key, Items, Seconds], returns: Receipt, allow: "anyone" })
  *checkout(owner: string, items: Items, holdSeconds: number, context: WorkflowContext): Steps<Receipt> {
    const order = context.actor(Order, context.key)
    const wallet = context.actor(Wallet, owner)

    yield* order.open(owner, items)
    context.undo(order.abandon())

    const prices = yield* context.all(Object.entries(items).map((item) => hold(...item, context)))
    const cents = prices.reduce((sum, price) => sum + price, 0)

    const walletCents = yield* wallet.charge(cents)
    context.undo(wallet.credit(walletCents))

    yield* order.offer(cents)
    yield* context.until(() => this.status === "confirmed", holdSeconds * 1000)

    const cardCents = cents - walletCents
    if (cardCents > 0) yield* payByCard(cardCents, context)
    yield* order.complete(Object.keys(items))

    try {
      yield* context.run("mail", async (attempt) =>
        (await attempt.inject(Provider)).mail(owner, cents, attempt),
      )
    } catch {
      // The goods are sold. Neither a lost mail nor a late cancellation may undo the payment.
      context.log.warn("The receipt may not have been mailed.")
    }
    return { walletCents, cardCents }
  }

  /** The shopper accepts the price. The waiting run goes on. */
  @Command({ returns: Nothing, allow: "anyone" })
  confirm(context: OrderContext): void {
    if (this.status !== "held") throw new ActorError("NotHeld", this.status)
    this.enter("confirmed", context)
  }

  @Query({ returns: OrderStatus.optional(), allow: "anyone" })
  getStatus(): OrderStatus | undefined {
    return this.status
  }

  // A workflow changes its actor through commands. Only the workflow may call these.

  @Command({ allow: ["shop:shop/Order"] })
  open(owner: string, items: Items, context: OrderContext): void {
    if (this.status !== undefined) throw new ActorError("AlreadyPlaced")
    if (Object.keys(items).length === 0) throw new ActorError("EmptyCart")
    this.owner = owner
    this.enter("placed", context)
  }

  @Command({ allow: ["shop:shop/Order"] })
  offer(cents: number, context: OrderContext): void {
    this.cents = cents
    this.enter("held", context)
  }

  /** One command sells all products, so that a cancellation cannot come between two of them. */
  @Command({ allow: ["shop:shop/Order"] })
  complete(products: ReadonlyArray<string>, context: OrderContext): void {
    for (const product of products) context.send(Stock, product).sell(context.key)
    this.enter("paid", context)
  }

  @Command({ allow: ["shop:shop/Order"] })
  abandon(context: OrderContext): void {
    this.enter("undone", context)
  }

  private enter(status: OrderStatus, context: OrderContext): void {
    this.status = status
    context.emit({ status, owner: this.owner, cents: this.cents })
  }
}

/** Holds the pieces of one product, and returns their price. */
function* hold(product: string, count: number, context: WorkflowContext): Steps<number> {
  const stock = context.actor(Stock, product)
  const cents = yield* stock.hold(context.key, count)
  context.undo(stock.release(context.key))
  return cents
}

/** The refund is registered first, because an attempt that gets no answer may still have charged the card. */
function* payByCard(cents: number, context: WorkflowContext): Steps<void> {
  const reference = context.id
  context.undo(
    context.run("refund", async (attempt) => (await attempt.inject(Provider)).refund(reference, attempt)),
  )
  yield* context.run(
    "charge",
    async (attempt) => (await attempt.inject(Provider)).charge(reference, cents, attempt),
    { timeout: "10 seconds" },
  )
}
