import {
  type ActorClient,
  createClientMethods,
  Command,
  defineActor,
  Query,
  Replicated,
} from "@lockstep/actor"
import { InvalidArgument } from "@lockstep/core"
import { describe, expect, expectTypeOf, it } from "vitest"
import { mode, returned, Stage } from "./stage.ts"

abstract class Ledger {
  balance = 0
  lines: Array<string> = []

  protected book(amount: number, line: string): number {
    this.lines.push(this.format(line))
    return (this.balance += amount)
  }

  protected format(line: string): string {
    return line
  }

  toJSON(): number {
    return this.balance
  }
}

@Replicated({ name: "Account", version: 1, mode })
class Account extends Ledger {
  @Command()
  deposit(amount: number): number {
    return this.book(amount, "deposit")
  }

  @Query()
  last(): string | undefined {
    return this.lines.at(-1)
  }

  protected override format(line: string): string {
    return line.toUpperCase()
  }

  forgotten(): number {
    return this.balance
  }
}

describe("a method without a decorator", () => {
  it("can be called by commands, inherited and overridden", () => {
    const stage = new Stage("checked", Account)
    expect(stage.call(Account, "deposit", 5)).toEqual(returned(5))
    expect(stage.call(Account, "last")).toEqual(returned("DEPOSIT"))
  })

  it("is not listed by the client or executed by a replica", () => {
    const { client, sent } = connect()
    expect(Object.keys(client)).toEqual(["deposit", "last"])
    expect([...defineActor(Account).members.keys()]).toEqual(["deposit", "last"])
    expect(new Stage("checked", Account).actors.find("Account", "book")).toBe("UnknownMethod")
    expect(sent).toEqual([])
  })

  it("rejects a client call without sending, and says that the decorator is missing", async () => {
    const { client, sent } = connect()
    const called = client.forgotten()
    await expect(called).rejects.toBeInstanceOf(InvalidArgument)
    await expect(called).rejects.toThrow(
      "Account/forgotten: clients cannot call a method without a decorator; add @Command() or @Query() to the method",
    )
    expect(sent).toEqual([])
  })

  it("is absent from the client if JavaScript calls it implicitly, like toJSON", () => {
    const { client } = connect()
    expect(JSON.stringify(client)).toBe("{}")
    expect(Object.getOwnPropertyNames(client)).toEqual(["deposit", "last", "format", "forgotten", "book"])
  })

  it("is in the client type if it is public, because types cannot see decorators", () => {
    expectTypeOf<keyof ActorClient<Account>>().toEqualTypeOf<"deposit" | "last" | "forgotten" | "toJSON">()
  })
})

function connect() {
  const sent: Array<string> = []
  const methods = createClientMethods(defineActor(Account), "alice", ({ member }) =>
    Promise.resolve(sent.push(member.name)),
  )
  return { sent, client: methods as unknown as ActorClient<Account> }
}
