import { Cart } from "./cart.ts"
import { Order } from "./checkout.ts"
import { Payment } from "./payment.ts"
import { Stock } from "./stock.ts"
import { Wallet } from "./wallet.ts"

/** The classes that `lockstep dev` runs: four groups in three modes. */
export const actors = [Cart, Order, Stock, Wallet, Payment]
