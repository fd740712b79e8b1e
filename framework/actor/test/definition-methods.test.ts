import { Command, Replicated } from "@lockstep/actor"
import { Schema } from "effect"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { mode } from "./stage.ts"
import { asActor, definitionErrorOf, only } from "./unchecked.ts"

describe("a method is rejected, with its class name and a remedy,", () => {
  it("when it overrides a command and has no decorator of its own", () => {
    class Base {
      @Command()
      add(amount: number): number {
        return amount
      }
    }

    @Replicated({ name: "Account", version: 1, mode })
    class Account extends Base {
      override add(amount: number): number {
        return 2 * amount
      }
    }
    expect(definitionErrorOf(Account)).toMatch(
      /^Account\.add: the method overrides a command or query but has no decorator\. Add @Command/,
    )
  })

  it("when it is async, is typed to return a promise, or is a generator", () => {
    class Account {
      async code(): Promise<void> {}
      type(): Promise<void> {
        return Promise.resolve()
      }
      *generator(): Generator<number> {}
      async *both(): AsyncGenerator<number> {}
    }
    Reflect.defineMetadata("design:returntype", Promise, Account.prototype, "type")
    const told = (member: string): string => definitionErrorOf(only(Account, member))
    expect(told("code")).toMatch(
      /^Account\.code: a command cannot be asynchronous in a mode where every replica executes it\. Make/,
    )
    expect(told("type")).toMatch(/^Account\.type: a command cannot be asynchronous/)
    expect(told("generator")).toMatch(
      /^Account\.generator: a command or query cannot be a generator\. Return an array from the command/,
    )
    expect(told("both")).toMatch(/^Account\.both: a command or query cannot be a generator/)
  })

  it("when it is named `then`", () => {
    class Account {
      // oxlint-disable-next-line unicorn/no-thenable -- this is what the test is about
      then(): number {
        return 1
      }
    }
    expect(definitionErrorOf(asActor(Account, "then"))).toMatch(
      /^Account\.then: a command or query cannot be named "then", because `await` would mistake the actor's client for a Promise\. Rename the method/,
    )
  })

  it("when it is static or an accessor", () => {
    class Account {
      static open(): void {}
      get balance(): number {
        return 0
      }
    }
    const decorate = Command() as unknown as (target: object, member: string) => void
    decorate(Account, "open")
    expect(definitionErrorOf(asActor(Account))).toMatch(
      /^Account\.open: a command or query cannot be static\. Remove `static`/,
    )
    decorate(Account.prototype, "balance")
    expect(definitionErrorOf(asActor(Account))).toMatch(
      /^Account\.balance: the class member with @Command\(\) or @Query\(\) is not a method\. Use @Command/,
    )
  })
})

describe("schemas are rejected", () => {
  it.each([
    ["an Effect Schema that is not wrapped", Schema.String],
    ["no schema", { "~standard": {} }],
    ["a type", String],
  ])("when one is %s", (_, schema) => {
    class Account {
      open(owner: string): string {
        return owner
      }
    }
    const expected =
      /^Account\.open: a schema in `args` or `returns` is not a Standard Schema\. Use a schema library .* Wrap an Effect schema in/
    expect(definitionErrorOf(asActor(Account, "open", { args: [schema] }))).toMatch(expected)
    expect(definitionErrorOf(asActor(Account, "open", { args: [undefined] }))).toMatch(expected)
    expect(definitionErrorOf(asActor(Account, "open", { returns: schema }))).toMatch(expected)
  })

  it("when their count does not match the parameters", () => {
    class Account {
      transfer(from: string, to: string, amount: number): string {
        return `${from}${to}${amount}`
      }
    }
    const told = (schemas: number): string => {
      const args = Array.from({ length: schemas }, () => z.unknown())
      return definitionErrorOf(asActor(Account, "transfer", { args }, [String, String, Number]))
    }
    expect(told(4)).toMatch(
      /^Account\.transfer: `args` has 4 schemas, but the method has 3 parameters\. Put one schema in `args` for each/,
    )
    expect(told(1)).toMatch(/^Account\.transfer: `args` has 1 schemas, but the method has 3 parameters/)
    expect(told(3)).toBe("accepted")
    expect(told(2)).toBe("accepted") // the third parameter may be the context
  })

  it("when they are missing for a default or rest parameter", () => {
    class Account {
      defaulted(amount = 1): number {
        return amount
      }
      rest(...amounts: Array<number>): number {
        return amounts.length
      }
    }
    const told = (member: string): string => definitionErrorOf(only(Account, member, undefined, [Number]))
    expect(told("defaulted")).toMatch(/^Account\.defaulted: the method has a default value or a rest/)
    expect(told("rest")).toMatch(/^Account\.rest: the method has a default value or a rest parameter/)
    expect(definitionErrorOf(only(Account, "defaulted", { args: [z.number().default(1)] }, [Number]))).toBe(
      "accepted",
    )
    // no metadata
    expect(definitionErrorOf(only(Account, "defaulted", { args: [z.number().default(1)] }))).toBe("accepted")
  })
})
