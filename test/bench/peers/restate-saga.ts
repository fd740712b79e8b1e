import type { Purchase } from "../saga-actors.ts"
import { add, type Context, restate, serve } from "./restate-sdk.ts"

// The Restate service for `workflows`. The saga is a handler of a plain service with a list of compensations, which
// is cheaper than a Restate workflow, because it has no key and no state.
const Account = restate.object({ name: "Account", handlers: { add } })

async function checkout(context: Context, { key, amount, isDeclined }: Purchase): Promise<number> {
  const compensations: Array<() => Promise<unknown>> = []
  try {
    for (const role of ["stock", "wallet", "courier"]) {
      const account = context.objectClient(Account, `${role}-${key}`)
      await account.add(amount)
      compensations.push(() => account.add(-amount))
    }
    const paid = await context.run("pay", async () => {
      if (isDeclined) throw new restate.TerminalError("Declined")
      return amount
    })
    await context.objectClient(Account, `ledger-${key}`).add(paid)
    return paid
  } catch (cause) {
    if (cause instanceof restate.TerminalError) for (const undo of compensations.toReversed()) await undo()
    throw cause
  }
}

await serve([Account, restate.service({ name: "Order", handlers: { checkout } })])
