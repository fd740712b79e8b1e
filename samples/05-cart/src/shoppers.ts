import type { ActorClient } from "lockstep"
import type { Cart } from "./cart.ts"

/** A person who shops at one of the sites. */
export interface Shopper {
  readonly site: string
  readonly does: string
  readonly shop: (cart: ActorClient<Cart>) => Promise<void>
}

/** Each shopper starts from the cart as it was before the partition. */
export const SHOPPERS: ReadonlyArray<Shopper> = [
  {
    site: "Dublin",
    does: "adds 2 teas",
    shop: (cart) => cart.add("tea", 2),
  },
  {
    site: "Oslo",
    does: "adds a tea and removes the candles",
    shop: async (cart) => {
      await cart.add("tea", 1)
      await cart.remove("candle")
    },
  },
  {
    site: "Zurich",
    does: "adds a cake with 6 candles",
    shop: async (cart) => {
      await cart.add("cake", 1)
      await cart.add("candle", 6)
    },
  },
]
