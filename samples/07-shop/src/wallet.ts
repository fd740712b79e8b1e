import { Command, Query, Replicated } from "lockstep"
import { Total } from "./schemas.ts"

/** A shopper's money. It lives in another group than the orders. */
@Replicated({ name: "shop/Wallet", group: "bank", messaging: true })
export class Wallet {
  cents = 0

  @Command({ allow: ["payments:shop/Payment", "shop:shop/Order"] })
  credit(cents: number): void {
    this.cents += cents
  }

  /** Takes as much of the price as the wallet has, and returns that amount. */
  @Command({ allow: ["shop:shop/Order"] })
  charge(priceCents: number): number {
    const cents = Math.min(priceCents, this.cents)
    this.cents -= cents
    return cents
  }

  @Query({ returns: Total, allow: "anyone" })
  balance(): number {
    return this.cents
  }
}
