import { type ActorContext, Command, primaryBackup, Replicated } from "lockstep"
import { Provider } from "./provider.ts"
import { Cents, Nothing } from "./schemas.ts"
import { Wallet } from "./wallet.ts"

/** A shopper's top-ups by card. Only the primary executes them, so they may call the outside world. */
@Replicated({
  name: "shop/Payment",
  group: "payments",
  mode: primaryBackup({ replication: "synchronous" }),
  messaging: true,
})
export class Payment {
  receipts: Array<string> = []

  /** The receipt and the wallet's credit are stored in one record, so a failover keeps both or neither. */
  @Command({ args: [Cents], returns: Nothing })
  async topUp(cents: number, context: ActorContext): Promise<void> {
    const provider = await context.inject(Provider)
    await provider.charge(context.id, cents, { id: context.id })
    this.receipts.push(context.id)
    context.send(Wallet, context.key).credit(cents)
  }
}
