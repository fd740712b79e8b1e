import { setTimeout as sleep } from "node:timers/promises"
import type { ActorClient, Client } from "lockstep"
import { Cart } from "./cart.ts"
import { Order, type OrderStatus, Stock, Wallet } from "./checkout.ts"
import { Payment } from "./payment.ts"
import type { Items } from "./schemas.ts"

/** The calls that a web shop would make. One client reaches all four groups. */
export class Shop {
  readonly #client: Client
  readonly #run: string
  /** Each shopper's latest order. */
  readonly #orders = new Map<string, ActorClient<Order>>()
  #orderCount = 0

  /** `run` goes into every key, because `lockstep dev` keeps the actors of earlier runs. */
  constructor(client: Client, run: string) {
    this.#client = client
    this.#run = run
  }

  keyOf(name: string): string {
    return `${this.#run}/${name}`
  }

  restock(product: string, count: number, priceCents: number): Promise<void> {
    return this.#client.actor(Stock, this.keyOf(product)).restock(count, priceCents)
  }

  count(product: string): ReturnType<ActorClient<Stock>["count"]> {
    return this.#client.actor(Stock, this.keyOf(product)).count()
  }

  balance(shopper: string): Promise<number> {
    return this.#client.actor(Wallet, this.keyOf(shopper)).balance()
  }

  /** Pays by card, and waits until the message has reached the wallet. */
  async topUp(shopper: string, cents: number): Promise<void> {
    const before = await this.balance(shopper)
    await this.#client.actor(Payment, this.keyOf(shopper)).topUp(cents)
    await until(async () => (await this.balance(shopper)) > before)
  }

  /** Fills a cart, and turns it into an order. A cart has no single order of commands, so it sends nothing. */
  async order(shopper: string, items: Items): Promise<OrderStatus> {
    const cart = this.#client.actor(Cart, this.keyOf(shopper))
    for (const [product, count] of Object.entries(items)) await cart.add(this.keyOf(product), count)
    const order = this.#client.actor(Order, this.keyOf(`order-${++this.#orderCount}`))
    this.#orders.set(shopper, order)
    await order.place(this.keyOf(shopper), await cart.items())
    await cart.discard()
    return this.#statusAfter(shopper, "reserving")
  }

  async pay(shopper: string): Promise<OrderStatus> {
    await this.#orders.get(shopper)?.pay()
    return this.#statusAfter(shopper, "paying")
  }

  /** Waits until a declined order's timer has fired. */
  expiry(shopper: string): Promise<OrderStatus> {
    return this.#statusAfter(shopper, "declined")
  }

  async countCarts(): Promise<number> {
    let count = 0
    for await (const key of this.#client.keys(Cart)) if (key.startsWith(this.#run)) count++
    return count
  }

  #statusAfter(shopper: string, current: OrderStatus): Promise<OrderStatus> {
    return until(async () => {
      const status = await this.#orders.get(shopper)?.getStatus()
      return status !== current && status
    })
  }
}

/** Repeats a check until it returns a value. */
export async function until<Value>(
  check: () => Value | false | undefined | Promise<Value | false | undefined>,
): Promise<Value> {
  for (const deadline = AbortSignal.timeout(30_000); ; await sleep(20)) {
    const value = await check()
    if (value !== false && value !== undefined) return value
    deadline.throwIfAborted()
  }
}

export function euros(cents: number): string {
  return `€${(cents / 100).toFixed(2)}`
}
