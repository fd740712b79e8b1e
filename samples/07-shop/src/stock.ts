import { ActorError, Command, Query, Replicated } from "lockstep"
import { z } from "zod"
import { Cents, Count, Nothing, Total } from "./schemas.ts"

/** The pieces of one product. */
@Replicated({ name: "shop/Stock", group: "shop", messaging: true })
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

  /** Returns the price of the pieces. */
  @Command({ allow: ["shop:shop/Order"] })
  hold(order: string, count: number): number {
    if (count > this.available) throw new ActorError("SoldOut", { available: this.available })
    this.available -= count
    this.holds.set(order, count)
    return count * this.priceCents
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

  @Query({ returns: z.object({ available: Total, sold: Total }), allow: "anyone" })
  count(): { readonly available: number; readonly sold: number } {
    return { available: this.available, sold: this.sold }
  }
}
