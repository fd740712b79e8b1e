import { Command, defineActor, defineActors, Query, Replicated } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { mode } from "./stage.ts"
import { account, asActor, definitionErrorOf } from "./unchecked.ts"

describe("an actor definition", () => {
  it("holds the class and its decorator options", () => {
    const Amount = z.number()

    @Replicated({ name: "bank/Account", version: 3, mode })
    class Account {
      balance = 0

      @Command({ args: [Amount], returns: Amount })
      deposit(amount: number): number {
        return (this.balance += amount)
      }

      @Query()
      get(): number {
        return this.balance
      }
    }
    const definition = defineActor(Account)
    expect(definition).toMatchObject({ type: "bank/Account", version: 3, mode, actorClass: Account })
    expect([...definition.members.keys()]).toEqual(["deposit", "get"])
    expect(definition.members.get("deposit")).toMatchObject({
      kind: "command",
      args: [Amount],
      returns: Amount,
      parameters: 1,
      argumentsMin: 1,
    })
    expect(definition.members.get("get")).toMatchObject({ kind: "query", args: undefined, parameters: 0 })
  })

  it("takes the mode from the static `mode` field", () => {
    @Replicated({ name: "bank/Account", version: 1 })
    class Account {
      static readonly mode = mode
      @Query()
      get(): number {
        return 0
      }
    }
    expect(defineActor(Account).mode).toBe(mode)
  })

  it("is cached and frozen", () => {
    const Account = account()
    const definition = defineActor(Account)
    expect(defineActor(Account)).toBe(definition)
    expect(Object.isFrozen(definition)).toBe(true)
    expect([...definition.members.values()].every((member) => Object.isFrozen(member))).toBe(true)
  })

  it("includes inherited methods and prefers overrides", () => {
    class Base {
      value = 0

      @Command()
      add(amount: number): number {
        return (this.value += amount)
      }

      @Query()
      get(): number {
        return this.value
      }
    }

    @Replicated({ name: "Doubling", version: 1, mode })
    class Doubling extends Base {
      @Command()
      override add(amount: number): number {
        return super.add(2 * amount)
      }
    }
    const { members } = defineActor(Doubling)
    expect([...members.keys()]).toEqual(["add", "get"])
    expect(members.get("add")?.implementation).toBe(
      Object.getOwnPropertyDescriptor(Doubling.prototype, "add")?.value,
    )
  })

  it("omits accessors, fields, and static, symbol and #private methods", () => {
    @Replicated({ name: "Account", version: 1, mode })
    class Account {
      static readonly limit = 100
      balance = 0

      static parse(text: string): number {
        return Number(text)
      }

      get double(): number {
        return 2 * this.balance
      }

      set double(value: number) {
        this.balance = value / 2
      }

      @Command()
      deposit(amount: number): number {
        return this.#check((this.balance += amount))
      }

      *[Symbol.iterator](): Generator<number> {
        yield this.balance
      }

      #check(balance: number): number {
        return Math.min(balance, Account.limit)
      }
    }
    expect([...defineActor(Account).members.keys()]).toEqual(["deposit"])
  })
})

describe("a class is rejected, with its name and a remedy,", () => {
  it("without @Replicated, even if its base class has it", () => {
    class Undecorated {
      @Command()
      add(): void {}
    }
    class Extended extends account() {}
    expect(definitionErrorOf(Undecorated)).toMatch(
      /^Undecorated: the class has no @Replicated decorator\. Decorate the class/,
    )
    expect(definitionErrorOf(Extended)).toMatch(
      /^Extended: the class has no @Replicated decorator\. Decorate the class/,
    )
  })

  it.each(["", "1st", "a b", "Account!", "x".repeat(129), "ä", 7, undefined])("with the name %j", (name) => {
    expect(definitionErrorOf(account({ name }))).toMatch(
      /^Account: the name .* in @Replicated is invalid\. Use up to 128 letters/,
    )
  })

  it.each([0, -1, 1.5, Number.NaN, "1", null])("with the version %j", (version) => {
    expect(definitionErrorOf(account({ version }))).toMatch(
      /^Account: version must be a positive integer, got .*\. Start/,
    )
  })

  it.each([null, {}, { kind: 1 }])("with the mode %j", (none) => {
    expect(definitionErrorOf(account({ mode: none }))).toMatch(
      /^Account: the option `mode` is not a replication mode\. Omit it/,
    )
  })

  it("when its static `mode` differs from its decorator's", () => {
    @Replicated({ name: "bank/Account", version: 1, mode })
    class Account {
      static readonly mode = { ...mode }
      @Query()
      get(): number {
        return 0
      }
    }
    expect(definitionErrorOf(Account)).toMatch(
      /^Account: @Replicated and the static `mode` property specify different modes\. Specify the mode either in/,
    )
  })

  it("when its constructor takes arguments or throws", () => {
    class Owned {
      owner: string
      constructor(owner: string) {
        this.owner = owner
      }
    }
    class Broken extends Callable {
      constructor() {
        super()
        throw new Error("no database")
      }
    }
    expect(definitionErrorOf(asActor(Owned))).toMatch(
      /^Owned: the constructor takes arguments\. Remove the constructor's parameters/,
    )
    expect(definitionErrorOf(asActor(Broken))).toMatch(
      /^Broken: the constructor threw: no database\. Make the constructor work/,
    )
  })

  it("when it has no command or query", () => {
    class Empty {
      value = 0
    }
    Replicated({ name: "Empty", version: 1, mode })(Empty)
    expect(definitionErrorOf(Empty)).toBe(
      "Empty: the class has no commands or queries. Decorate at least one method with @Command() or @Query().",
    )
  })

  it("when another class has the same name", () => {
    const [First, Second] = [account(), account()]
    expect(defineActors([First, First]).size).toBe(1)
    expect(() => defineActors([First, Second])).toThrow(
      'Account: the name "Account" is already used by class Account. Give each actor class in a group a unique name',
    )
  })
})

describe("an initial state is rejected, with the field and a remedy, when it holds", () => {
  class Money {
    cents = 0
  }
  it.each([
    ["a function", () => 0, /^Holder: state\.field is a function.*\. A field may hold primitives/],
    ["a symbol", Symbol("x"), /^Holder: state\.field is a symbol.*\. A field may hold/],
    ["an instance of a class", new Money(), /^Holder: state\.field .*Money.*\. A field may hold/],
    ["a promise", Promise.resolve(), /^Holder: state\.field .*Promise.*\. A field may hold/],
    ["one of those, deep inside", new Map([["a", [new Money()]]]), /^Holder: state\.field\.get\("a"\)\[0\] /],
  ])("%s", (_, value, expected) => {
    class Holder extends Callable {
      field = value
    }
    expect(definitionErrorOf(asActor(Holder))).toMatch(expected)
  })

  it("a symbol-keyed field", () => {
    const hidden = Symbol("hidden")
    class Holder extends Callable {
      [hidden] = 1
    }
    expect(definitionErrorOf(asActor(Holder))).toMatch(
      /^Holder: state.* has a symbol as a key.*\. A field may hold/,
    )
  })

  it("a #private field", () => {
    class Holder extends Callable {
      #cents = 0

      read(): number {
        return this.#cents
      }
    }
    expect(definitionErrorOf(asActor(Holder, "read"))).toMatch(
      /^Holder: the class keeps state in #cents, which Lockstep cannot read .*\. Store the state in a public field/,
    )
  })

  it("a different value in each instance, or is frozen", () => {
    let count = 0
    class Numbered extends Callable {
      id = count++
    }
    class Frozen extends Callable {
      value = 0
      constructor() {
        super()
        Object.freeze(this)
      }
    }
    expect(definitionErrorOf(asActor(Numbered))).toMatch(
      /^Numbered: two new instances of the class have different initial state, .*\. Give every field a constant initial value/,
    )
    expect(definitionErrorOf(asActor(Frozen))).toMatch(
      /^Frozen: instances of the class are frozen or sealed\. Do not call Object\.freeze/,
    )
  })
})

class Callable {
  @Query()
  call(): number {
    return 0
  }
}

describe("a value that is not a class", () => {
  it.each([["Counter"], [undefined], [{}]])("is rejected: %s", (given) => {
    expect(() => defineActor(given as unknown as Parameters<typeof defineActor>[0])).toThrow(
      /: expected an actor class\. Pass the decorated class/,
    )
  })
})
