import { Cart } from "./cart.ts"
import { Order, Stock, Wallet } from "./checkout.ts"
import { Payment } from "./payment.ts"

/** The classes that `lockstep dev` runs: four groups in three modes. */
export const actors = [Cart, Order, Stock, Wallet, Payment]
