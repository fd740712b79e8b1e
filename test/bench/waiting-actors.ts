import { Command, Replicated, stateMachine, type Steps, Workflow, type WorkflowContext } from "lockstep"
import { counterOf } from "./counter.ts"

const mode = stateMachine({ faults: 0, faultModel: "crash" })

/** A class without messaging. */
export const Plain = counterOf(mode)

/** Each workflow makes one call, registers its compensation, and waits. */
@Replicated({ name: "bench/Invoice", version: 1, mode, messaging: true })
export class Invoice {
  owed = 0

  @Command()
  add(amount: number): number {
    return (this.owed += amount)
  }

  @Workflow()
  *sleep(amount: number, context: WorkflowContext): Steps<void> {
    yield* bill(amount, context)
    yield* context.sleep("30 days")
  }

  @Workflow()
  *until(amount: number, context: WorkflowContext): Steps<void> {
    yield* bill(amount, context)
    yield* context.until(() => this.owed === 0, "30 days")
  }
}

function* bill(amount: number, context: WorkflowContext): Steps<void> {
  const invoice = context.actor(Invoice, context.key)
  yield* invoice.add(amount)
  context.undo(invoice.add(-amount))
}

export const actors = [Plain, Invoice]
