import {
  type ActorContext,
  Command,
  dependency,
  type EffectOptions,
  Query,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"

export const DAY_MS = 86_400_000
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

export const Price = dependency<number>("price")

@Replicated({ name: "Ledger", version: 1, mode, group: "bank", messaging: true, onError: "rollback" })
export class Ledger {
  total = 0

  @Command()
  add(amount: number): number {
    return (this.total += amount)
  }

  @Query()
  read(): number {
    return this.total
  }
}

@Replicated({ name: "Plan", version: 1, mode, group: "shop", messaging: true, onError: "rollback" })
export class Plan {
  isPaid = false

  @Command()
  pay(): void {
    this.isPaid = true
  }

  @Command()
  payTomorrow(context: ActorContext): void {
    context.send(Plan, context.key, { after: "1 day" }).pay()
  }

  /** Charges after each of thirty pauses, and mails at the end. */
  @Workflow()
  *bill(pauseMs: number, context: WorkflowContext): Steps<string> {
    const ledger = context.actor(Ledger, context.key)
    for (let day = 0; day < 30; day++) {
      yield* context.sleep(pauseMs)
      const price = yield* context.run("price", ({ inject }) => inject(Price))
      yield* ledger.add(price)
      context.undo(ledger.add(-price))
    }
    context.log.info("billed")
    return yield* context.actor(Plan, context.key).send("mail", {})
  }

  @Workflow({ onFailure: "fail" })
  *send(name: string, options: EffectOptions, context: WorkflowContext): Steps<string> {
    return yield* context.run(name, () => "not replaced", options)
  }

  /** Three effects that begin together are assigned to three voters. */
  @Workflow()
  *spread(name: string, context: WorkflowContext): Steps<ReadonlyArray<string>> {
    return yield* context.all([0, 1, 2].map(() => context.run(name, () => "not replaced", { attempts: 2 })))
  }

  @Workflow()
  *awaitPayment(context: WorkflowContext): Steps<boolean> {
    return yield* context.until(() => this.isPaid, "3 days")
  }
}
