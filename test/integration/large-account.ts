import type { ReplicationMode } from "@lockstep/replication"
import {
  ActorError,
  Command,
  Query,
  Replicated,
  type Steps,
  valueClass,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { LONE_MODES, MISTAKES } from "../conformance/buggy.ts"

/** The amount -1 cannot be encoded in finite time. */
class Money {
  readonly cents: number

  constructor(cents: number) {
    this.cents = cents
  }
}

const money = valueClass(Money, {
  name: "Money",
  encode: ({ cents }) => (cents === -1 && MISTAKES.loops(), cents),
  decode: (cents) => new Money(cents),
})

export function burn(turns: number): number {
  let sum = 0
  for (let i = 0; i < turns; i++) sum += Math.sin(i % 1000)
  return sum
}

export function accountIn(mode: ReplicationMode) {
  const isVoted = mode.traits.executes === "all"
  const IfVoted = isVoted ? Workflow() : () => undefined

  @Replicated({ name: "Account", version: 1, mode, onError: "rollback", values: [money], messaging: isVoted })
  class Account {
    lines: Array<object> = []

    @Command()
    book(count: number): number {
      for (let i = 0; i < count; i++)
        this.lines.push({ number: this.lines.length, amount: new Money(i), tags: [i] })
      return this.lines.length
    }

    @Command()
    bookEndless(): void {
      this.lines.push(new Money(-1))
    }

    @Command()
    work(turns: number): number {
      return burn(turns)
    }

    @Command()
    decline(): void {
      this.lines.pop()
      throw new ActorError("Declined")
    }

    @Query()
    size(): number {
      return this.lines.length
    }

    /** Computes in each step, and then waits for a line. */
    @IfVoted
    *audit(steps: number, turns: number, context: WorkflowContext): Steps<void> {
      for (let step = 0; step < steps; step++) {
        yield* context.sleep(burn(turns) > 0 ? 1 : 2)
      }
      yield* context.actor(Account, context.key).book(1)
      yield* context.until(() => this.lines.length > 1)
    }
  }
  return Account
}

export const actors = Object.entries(LONE_MODES).flatMap(([name, mode]) =>
  name === process.env["ACCOUNT_MODE"] ? accountIn(mode) : [],
)
