import { Schema } from "effect"
import { ActorError, type ActorContext, Command, Query, Replicated, stateMachine } from "lockstep"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const Amount = Schema.toStandardSchemaV1(Schema.BigInt.check(Schema.isGreaterThanBigInt(0n)))

interface Line {
  readonly text: string
  readonly amount: bigint
  readonly atMs: number
}

/** Base class of the accounts. Its protected helpers are not callable by clients. */
abstract class Ledger {
  protected lines: Array<Line> = []
  protected balance = 0n

  @Query()
  total(): bigint {
    return this.balance
  }

  @Query()
  statement(): ReadonlyArray<string> {
    return this.lines.map(({ text, amount }) => `${text} ${amount}`)
  }

  protected book(text: string, amount: bigint, { now }: ActorContext): bigint {
    if (this.balance + amount < this.lowest()) throw new ActorError("NotCovered", { balance: this.balance })
    this.lines.push({ text, amount, atMs: now })
    return (this.balance += amount)
  }

  protected lowest(): bigint {
    return 0n
  }
}

@Replicated({ name: "library/Account", version: 1, mode })
export class Account extends Ledger {
  @Command({ args: [Amount] })
  deposit(amount: bigint, context: ActorContext): bigint {
    return this.book("deposit", amount, context)
  }

  @Command({ args: [Amount] })
  withdraw(amount: bigint, context: ActorContext): bigint {
    return this.book("withdrawal", -amount, context)
  }
}

/** An actor class that extends another actor class. */
@Replicated({ name: "library/CreditAccount", version: 1, mode })
export class CreditAccount extends Account {
  private limit = 100n

  @Command({ args: [Amount] })
  override withdraw(amount: bigint, context: ActorContext): bigint {
    const left = super.withdraw(amount, context)
    if (left < 0n) this.book("fee", -1n, context)
    return this.balance
  }

  protected override lowest(): bigint {
    return -this.limit
  }
}

type Constructor<Instance> = new () => Instance

/** A mixin that adds a `close` command to any class. */
function closable<Base extends Constructor<object>>(base: Base) {
  class Closable extends (base as Constructor<object>) {
    closedBy = ""

    @Command()
    close(context?: ActorContext): string {
      return (this.closedBy ||= context?.caller ?? "nobody")
    }

    protected checkOpen(): void {
      if (this.closedBy !== "") throw new ActorError("Closed")
    }
  }
  return Closable
}

@Replicated({ name: "library/Poll", version: 1, mode })
export class Poll extends closable(Object) {
  votes: Record<string, number> = {}

  @Command()
  vote(choice: string): number {
    this.checkOpen()
    return (this.votes[choice] = (this.votes[choice] ?? 0) + 1)
  }
}
