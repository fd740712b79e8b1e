import { setTimeout as sleep } from "node:timers/promises"
import { type ActorContext, Command, primaryBackup, Replicated } from "lockstep"
import { Wallet } from "./checkout.ts"
import { Cents, Nothing } from "./schemas.ts"

/** A shopper's card payments. Only the primary executes them, so they may call the outside world. */
@Replicated({
  name: "shop/Payment",
  version: 1,
  group: "payments",
  mode: primaryBackup({ replication: "synchronous" }),
  messaging: true,
  onError: "rollback",
})
export class Payment {
  receipts: Array<string> = []

  /** The receipt and the wallet's credit are stored in one record, so a failover keeps both or neither. */
  @Command({ args: [Cents], returns: Nothing })
  async topUp(cents: number, context: ActorContext): Promise<void> {
    this.receipts.push(await chargeCard(context.id, cents))
    context.send(Wallet, context.key).credit(cents)
  }
}

/** Stands in for a card provider. A real one recognises a repeated request by its id. */
async function chargeCard(id: string, cents: number): Promise<string> {
  await sleep(5)
  return `${cents} cents for ${id}`
}
