import {
  type ActorContext,
  ActorError,
  Command,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { z } from "zod"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({
  name: "bank/Account",
  version: 1,
  mode,
  messaging: true,
  events: { allow: "anyone" },
  onError: "rollback",
})
export class Account {
  cents = 0

  @Command({ args: [z.int().min(1)], returns: z.int(), allow: "anyone" })
  deposit(cents: number, context: ActorContext): number {
    context.emit({ cents: BigInt(cents) })
    return (this.cents += cents)
  }

  @Command({ args: [z.int()], returns: z.void() })
  withdraw(cents: number): void {
    if (cents > this.cents) throw new ActorError("InsufficientFunds", { missing: BigInt(cents - this.cents) })
    this.cents -= cents
  }

  @Command({ allow: ["auditor"] })
  audit(context: ActorContext): string | undefined {
    return context.callerName
  }

  @Command()
  crash(): void {
    throw new TypeError("a secret in /srv/bank")
  }

  @Workflow({ args: [z.int()], returns: z.bigint(), allow: ["web"] })
  *save(goal: number, context: WorkflowContext): Steps<bigint> {
    yield* context.until(() => this.cents > 0)
    yield* context.actor(Account, context.key).withdraw(goal)
    return BigInt(goal)
  }

  @Query({ returns: z.int() })
  balance(): number {
    return this.cents
  }

  @Query({ args: [z.string(), z.int().optional()], returns: z.string() })
  greet(name: string, times: number | undefined): string {
    return name.repeat(times ?? 1)
  }

  @Query({ args: [z.unknown()] })
  echo(value: unknown): unknown {
    return value
  }

  @Query()
  ownKey(context: ActorContext): string {
    return context.key
  }
}
