import {
  ActorError,
  Command,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

/** The input of the saga. The payment of a declined order fails, after three steps have taken effect. */
export interface Purchase {
  readonly key: string
  readonly amount: number
  readonly isDeclined: boolean
}

/** One class plays the stock, the wallet, the courier and the ledger, each under a key of its own. */
@Replicated({ name: "bench/Account", version: 1, mode, messaging: true })
export class Account {
  value = 0

  @Command()
  add(amount: number): number {
    return (this.value += amount)
  }
}

@Replicated({ name: "bench/Order", version: 1, mode, messaging: true })
export class Order {
  /** The same saga as in peers/restate-saga.ts. */
  @Workflow()
  *checkout({ key, amount, isDeclined }: Purchase, context: WorkflowContext): Steps<number> {
    for (const role of ["stock", "wallet", "courier"]) {
      const account = context.actor(Account, `${role}-${key}`)
      yield* account.add(amount)
      context.undo(account.add(-amount))
    }
    const paid = yield* context.run("pay", async () => {
      if (isDeclined) throw new ActorError("Declined")
      return amount
    })
    yield* context.actor(Account, `ledger-${key}`).add(paid)
    return paid
  }
}

export const actors = [Order, Account]
