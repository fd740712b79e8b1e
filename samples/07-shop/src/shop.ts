import { setTimeout as sleep } from "node:timers/promises"
import type { ActorClient, Client, RunHandle } from "lockstep"
import { Cart } from "./cart.ts"
import { Order } from "./checkout.ts"
import { Payment } from "./payment.ts"
import type { Items, Receipt } from "./schemas.ts"
import { Stock } from "./stock.ts"
import { Wallet } from "./wallet.ts"

/** An order, and the run of its checkout. */
export interface Purchase {
  readonly order: ActorClient<Order>
  readonly run: RunHandle<Receipt>
}

/** The calls that a web shop would make. One client reaches all four groups. */
export class Shop {
  readonly #client: Client
  readonly #prefix: string
  #orderCount = 0

  /** `prefix` goes into every key, because `lockstep dev` keeps the actors of earlier visits. */
  constructor(client: Client, prefix: string) {
    this.#client = client
    this.#prefix = prefix
  }

  keyOf(name: string): string {
    return `${this.#prefix}/${name}`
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

  /** Fills a cart, and starts its checkout. A cart has no single order of commands, so it sends nothing. */
  async order(shopper: string, items: Items, holdSeconds = 600): Promise<Purchase> {
    const cart = this.#client.actor(Cart, this.keyOf(shopper))
    for (const [product, count] of Object.entries(items)) await cart.add(this.keyOf(product), count)
    const order = this.#client.actor(Order, this.keyOf(`order-${++this.#orderCount}`))
    const run = await order.checkout(this.keyOf(shopper), await cart.items(), holdSeconds)
    await cart.discard()
    await until(async () => ![undefined, "placed"].includes(await order.getStatus()))
    return { order, run }
  }

  async countCarts(): Promise<number> {
    let count = 0
    for await (const key of this.#client.keys(Cart)) if (key.startsWith(this.#prefix)) count++
    return count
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
