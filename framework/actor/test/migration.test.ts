import {
  type ActorClass,
  type ActorRow,
  type ActorTable,
  Command,
  type Migration,
  type Migrations,
  Query,
  Replicated,
} from "@lockstep/actor"
import { encodeState, type Outcome } from "@lockstep/core"
import { describe, expect, expectTypeOf, it } from "vitest"
import { mode, returned, Stage } from "./stage.ts"
import { account, definitionErrorOf } from "./unchecked.ts"

@Replicated({ name: "bank/Account", version: 1, mode })
class AccountV1 {
  euros = 0

  @Command()
  deposit(amount: number): number {
    return (this.euros += amount)
  }
}

/** Version 2 stores cents; version 3 adds a currency. */
function accountV3(migrations: Migrations): ActorClass {
  @Replicated({ name: "bank/Account", version: 3, mode, migrations })
  class AccountV3 {
    cents = 0n
    currency = "EUR"
    history: Array<bigint> = []

    @Command()
    deposit(amount: bigint): bigint {
      this.history.push(amount)
      return (this.cents += amount)
    }

    @Query()
    look(): ReadonlyArray<unknown> {
      return [this.cents, this.currency, this.history]
    }
  }
  return AccountV3
}

const toCents = ({ euros }: { readonly euros: number }) => ({ cents: BigInt(euros) * 100n })
const toCurrency: Migration = (state) => ({ history: [state["cents"]], ...state, currency: "EUR" })
const CHAIN: Migrations = { 1: toCents, 2: toCurrency }

describe.each(["guarded", "checked"] as const)("in %s mode, an actor of an older version", (determinism) => {
  it("is migrated through every version on first use", () => {
    const Account = accountV3(CHAIN)
    const stage = restored(determinism, Account, depositedV1(5, 7))
    expect(stage.callKey(Account, "alice", "look")).toEqual(returned([500n, "EUR", [500n]]))
    expect(stage.callKey(Account, "bob", "deposit", 1n)).toEqual(returned(701n))
    expect(stage.callKey(Account, "carol", "look")).toEqual(returned([0n, "EUR", []]))
  })

  it("starts migrating from its stored version, not from the oldest migration", () => {
    const Account = accountV3({ 1: () => raise(new Error("of version 2")), 2: toCurrency })
    const row: ActorRow = { type: "bank/Account", key: "alice", bytes: rowOf(2, { cents: 9n }) }
    const stage = restored(determinism, Account, [row])
    expect(stage.callKey(Account, "alice", "look")).toEqual(returned([9n, "EUR", [9n]]))
  })

  it("keeps its row until first use, then is checkpointed like an actor created at the new version", () => {
    const Account = accountV3(CHAIN)
    const rows = depositedV1(5, 7)
    const stage = restored(determinism, Account, rows)
    expect(stage.takeChanges(1)).toEqual([])
    stage.callKey(Account, "alice", "look")
    const migrated = stage.takeChanges(1)
    const fresh = new Stage(determinism, Account)
    fresh.noteChanges()
    fresh.callKey(Account, "alice", "deposit", 500n)
    expect(migrated).toEqual(fresh.takeChanges(1))
    expect(migrated[0]?.bytes[0]).toBe(3)
  })

  it("has the same digest on all replicas, whichever checkpoint they started from", () => {
    const Account = accountV3(CHAIN)
    const one = restored(determinism, Account, depositedV1(5, 7))
    const before = one.digest
    expect(restored(determinism, Account, depositedV1(5, 7)).digest).toBe(before)
    one.callKey(Account, "alice", "look")
    expect(one.digest).not.toBe(before)
    const other = restored(determinism, Account, [...depositedV1(5, 7), ...one.takeChanges(1)])
    expect(other.digest).toBe(one.digest)
    for (const stage of [one, other]) stage.callKey(Account, "bob", "deposit", 1n)
    expect(other.digest).toBe(one.digest)
  })

  it("passes its migration a copy of the fields, which it may mutate and retain", () => {
    const kept: Array<unknown> = []
    const Account = accountV3({
      1: toCents,
      2: (state) => {
        const changed = Object.assign(state, { currency: "EUR", history: [1n], late: 7 })
        kept.push(changed)
        return changed
      },
    })
    const stage = restored(determinism, Account, depositedV1(5, 7))
    stage.callKey(Account, "alice", "deposit", 1n)
    expect(kept[0]).toEqual({ cents: 500n, currency: "EUR", history: [1n], late: 7 })
    expect(stage.callKey(Account, "alice", "look")).toEqual(returned([501n, "EUR", [1n, 1n]]))
  })
})

const proxy = new Proxy({}, { getPrototypeOf: () => raise(new Error("getPrototypeOf")) })

/** Invalid migration behaviours, each with the expected message. */
const FAULTS: ReadonlyArray<readonly [what: string, fault: () => unknown, said: string | RegExp]> = [
  ["throws", () => raise(new RangeError("for the operator's eyes")), "threw RangeError. The actor"],
  ["throws a string", () => raise("text"), "threw something that is no Error. The actor"],
  ["throws a proxy", () => raise(proxy), "threw something that cannot be read. The actor"],
  ["reads the clock", () => ({ at: Date.now() }), "called Date.now, which differs from replica to replica."],
  [
    "calls Math.random and catches the error",
    () => swallowed(() => Math.random()),
    "called Math.random, which differs",
  ],
  ["returns a promise", () => Promise.reject(new Error("nobody waits")), "returned a promise, and a"],
  ["returns nothing", () => undefined, "returned no plain object of fields. The actor"],
  ["returns a list", () => [], "returned no plain object of fields"],
  ["returns an actor", () => new AccountV1(), "returned no plain object of fields"],
  ["returns a proxy", () => proxy, "returned what cannot be read"],
  [
    "returns a nested function",
    () => ({ cents: [() => 1] }),
    "returned what is no data: state.cents[0] is a",
  ],
  [
    "leaves a field out",
    () => ({ cents: 5n, currency: "EUR" }),
    "left out the field history, which each new",
  ],
]

describe.each(["guarded", "checked"] as const)(
  "in %s mode, an actor whose migration fails",
  (determinism) => {
    it.each(FAULTS)("because it %s is frozen, with the reason", (_, fault, said) => {
      const Account = accountV3(failing(fault))
      const stage = restored(determinism, Account, depositedV1(5, 7))
      const detail = refused(stage.callKey(Account, "alice", "deposit", 1n))
      expect(detail).toContain("bank/Account: its migration from version 2 to 3 ")
      expect(detail).toContain(said)
      expect(detail).toMatch(
        /The actor stays as it was, of version 1, .*: correct the migration, give the class its next version/,
      )
      expect(refused(stage.callKey(Account, "alice", "look"))).toBe(detail)
      expect(stage.actors.takeUncaught()).toMatchObject([{ target: "bank/Account/migrations", seq: 1 }])
    })

    it.each(FAULTS)("because it %s keeps its row for a corrected build", (_, fault) => {
      const rows = depositedV1(5, 7)
      const Account = accountV3(failing(fault))
      const stage = restored(determinism, Account, rows)
      const { digest } = stage
      stage.callKey(Account, "alice", "deposit", 1n)
      expect(stage.digest).toBe(digest)
      expect(stage.takeChanges(1)).toEqual(rows.slice(0, 1))
      const Corrected = accountV3(CHAIN)
      const corrected = restored(determinism, Corrected, rows)
      expect(corrected.callKey(Corrected, "alice", "look")).toEqual(returned([500n, "EUR", [500n]]))
    })

    it("gives the same refusal on a replica that started later: the reason contains no position", () => {
      const Account = accountV3(failing(() => Date.now()))
      const [one, other] = [
        restored(determinism, Account, depositedV1(5, 7)),
        new Stage(determinism, Account),
      ]
      one.callKey(Account, "alice", "look")
      for (let i = 0; i < 3; i++) other.callKey(Account, "carol", "look")
      restore(other.actors, depositedV1(5, 7))
      expect(other.callKey(Account, "alice", "look")).toEqual(one.callKey(Account, "alice", "look"))
    })

    it("is reported to the operator once, with the error", () => {
      const error = new RangeError("for the operator's eyes")
      const Account = accountV3(failing(() => raise(error)))
      const stage = restored(determinism, Account, depositedV1(5, 7))
      for (let i = 0; i < 2; i++) stage.callKey(Account, "alice", "look")
      expect(stage.actors.takeUncaught()).toEqual([{ target: "bank/Account/migrations", seq: 1, error }])
    })

    it("does not affect other actors", () => {
      const migrations: Migrations = {
        ...CHAIN,
        1: ({ euros }) => (euros === 5 ? raise(new Error()) : toCents({ euros: Number(euros) })),
      }
      const Account = accountV3(migrations)
      const stage = restored(determinism, Account, depositedV1(5, 7))
      expect(refused(stage.callKey(Account, "alice", "look"))).toContain("from version 1 to 2 threw Error.")
      expect(stage.callKey(Account, "bob", "look")).toEqual(returned([700n, "EUR", [700n]]))
    })
  },
)

describe("a migration that runs twice", () => {
  it("freezes the actor when its results differ", () => {
    let count = 0
    const Account = accountV3({ ...CHAIN, 1: () => ({ cents: BigInt(count++) }) })
    const guarded = restored("guarded", Account, depositedV1(5, 7))
    expect(guarded.callKey(Account, "alice", "look")).toMatchObject({ _tag: "Returned" })
    const checked = restored("checked", Account, depositedV1(5, 7))
    expect(refused(checked.callKey(Account, "alice", "look"))).toContain(
      "its migration from version 1 to 2 ran twice on equal fields and gave different ones: it depends on something",
    )
  })

  it("freezes the actor when only the second run fails", () => {
    let count = 0
    const once = () => (count++ === 0 ? { cents: 1n } : raise(new Error()))
    const Account = accountV3({ ...CHAIN, 1: once })
    const checked = restored("checked", Account, depositedV1(5, 7))
    expect(refused(checked.callKey(Account, "alice", "look"))).toContain("ran twice on equal fields")
  })
})

describe("a build rejects a checkpoint", () => {
  it("written by a newer class version", () => {
    const stage = new Stage("guarded", AccountV1)
    const newer: ActorRow = { type: "bank/Account", key: "alice", bytes: rowOf(3, { cents: 5n }) }
    expect(() => restore(stage.actors, [newer])).toThrow(
      expect.objectContaining({
        _tag: "WrongBuild",
        type: "bank/Account",
        message:
          "the checkpoint has an actor of type bank/Account at version 3, but this build has only version 1 of its class. Nothing was executed, and the checkpoint is unchanged; start the build that wrote the checkpoint, or a later build.",
      }),
    )
  })

  it.each([
    [accountV3({}), 3],
    [accountV3({ 2: toCurrency }), 2],
  ])("older than its oldest migration", (Account, oldest) => {
    expect(() => restore(new Stage("guarded", Account).actors, depositedV1(5, 7))).toThrow(
      `bank/Account at version 1, but the oldest version that this build can read is ${oldest}. Nothing was executed, and the checkpoint is unchanged; start a build in which the class has a migration from version 1.`,
    )
  })
})

it("keeps the rows of a class that the build does not host", () => {
  const { actors } = new Stage("guarded", account())
  const rows = depositedV1(5, 7)
  restore(actors, rows)
  expect(actors.find("bank/Account", "deposit")).toBe("UnknownActor")
  expect(rows.map(({ type, key }) => actors.read(type, key))).toEqual(rows.map(({ bytes }) => bytes))
})

describe("an actor frozen because of non-serializable state", () => {
  const frozen: ActorRow = {
    type: "bank/Account",
    key: "alice",
    bytes: frozenRow(1, "state.x is a function"),
  }

  it("stays frozen in any later version, as there is no state to migrate", () => {
    const Account = accountV3({})
    const stage = restored("guarded", Account, [frozen])
    expect(refused(stage.callKey(Account, "alice", "look"))).toMatch(
      /has erased this actor.*The cause was: state\.x is a function$/,
    )
    expect(stage.takeChanges(1)).toEqual([frozen])
    expect(stage.actors.takeUncaught()).toEqual([])
  })

  it("is rejected by an older build", () => {
    const newer = { ...frozen, bytes: frozenRow(4, "state.x is a function") }
    expect(() => restore(new Stage("guarded", accountV3({})).actors, [newer])).toThrow(
      "at version 4, but this",
    )
  })
})

describe("a class is rejected, with its name and a remedy, when its", () => {
  const one = (): object => ({})
  it.each([
    [
      "migrations are not an object",
      2,
      [one],
      /^Account: `migrations` must be an object keyed by version\. For example, migrations: \{ 1: /,
    ],
    [
      "migrations are null",
      2,
      null,
      /^Account: `migrations` must be an object keyed by version\. For example/,
    ],
    [
      "migration is from its own version",
      2,
      { 1: one, 2: one },
      /^Account: the migration key "2" must be a positive integer below the class's version \(2\)\. Use the old version as the key/,
    ],
    [
      "first version has a migration",
      1,
      { 0: one },
      /^Account: the migration key "0" must be a positive integer/,
    ],
    [
      "migration key is not a number",
      2,
      { one },
      /^Account: the migration key "one" must be a positive integer/,
    ],
    ["migration key is a fraction", 3, { "1.5": one }, /key "1\.5" must be a positive integer below/],
    ["migration key has a leading zero", 3, { "01": one }, /key "01" must be a positive integer below/],
    [
      "migration is not a function",
      2,
      { 1: {} },
      /^Account: the migration from version 1 is not a function\. For example/,
    ],
    [
      "migration is asynchronous",
      2,
      { 1: async () => ({}) },
      /^Account: the migration from version 1 is asynchronous or a generator\. Make the migration a synchronous function/,
    ],
    [
      "migration is a generator",
      2,
      { 1: function* () {} },
      /is asynchronous or a generator\. Make the migration a synchronous/,
    ],
    [
      "migrations have a gap",
      5,
      { 2: one, 4: one },
      /^Account: `migrations` starts at version 2, but the migration from version 3 to 4 is missing\. Provide one migration for each version step/,
    ],
    [
      "migrations end too early",
      4,
      { 1: one, 2: one },
      /the migration from version 3 to 4 is missing\. Provide one migration for each/,
    ],
  ])("%s", (_, version, migrations, expected) => {
    expect(definitionErrorOf(account({ version, migrations }))).toMatch(expected)
  })

  it("migrations are invalid, but not when they are complete or absent", () => {
    for (const migrations of [undefined, {}, { 3: one }, { 3: one, 2: one }, { 1: one, 2: one, 3: one }])
      expect(definitionErrorOf(account({ version: 4, migrations }))).toBe("accepted")
  })
})

describe("the Migrations type", () => {
  it("accepts the earlier version's shape and requires serializable results", () => {
    expectTypeOf<{ 1: (state: { readonly euros: number }) => { cents: bigint } }>().toExtend<Migrations>()
    expectTypeOf<{ 1: () => { list: ReadonlyArray<Map<string, Date>> } }>().toExtend<Migrations>()
    expectTypeOf<{ 1: () => Promise<{ cents: bigint }> }>().not.toExtend<Migrations>()
    expectTypeOf<{ 1: () => { callback: () => void } }>().not.toExtend<Migrations>()
    expectTypeOf<{ 1: () => void }>().not.toExtend<Migrations>()
  })

  it("accepts interfaces in parameters and results", () => {
    interface Line {
      readonly pieces: number
    }
    interface Order {
      readonly lines: ReadonlyMap<string, Line>
      readonly first: Line
    }
    expectTypeOf<{ 1: (state: Order) => { lines: Array<Line>; first: Line } }>().toExtend<Migrations>()
  })
})

/** Returns migrations whose second step misbehaves. */
function failing(fault: () => unknown): Migrations {
  return { ...CHAIN, 2: fault as () => object } as unknown as Migrations
}

/** Returns version 1 checkpoint rows for alice and bob, with the given balances in euros. */
function depositedV1(alice: number, bob: number): ReadonlyArray<ActorRow> {
  const stage = new Stage("guarded", AccountV1)
  stage.noteChanges()
  stage.callKey(AccountV1, "alice", "deposit", alice)
  stage.callKey(AccountV1, "bob", "deposit", bob)
  return stage.takeChanges(1)
}

function restored(
  determinism: "guarded" | "checked",
  actorClass: ActorClass,
  rows: ReadonlyArray<ActorRow>,
): Stage {
  const stage = new Stage(determinism, actorClass)
  stage.noteChanges()
  restore(stage.actors, rows)
  return stage
}

function restore(actors: ActorTable, rows: Iterable<ActorRow>): void {
  for (const row of rows) actors.restore(row)
}

function rowOf(version: number, state: object): Buffer {
  return Buffer.concat([Buffer.from([version, 0]), encodeState(state)])
}

function frozenRow(version: number, reason: string): Buffer {
  return Buffer.concat([Buffer.from([version, 1, reason.length]), Buffer.from(reason)])
}

function refused(outcome: Outcome): string {
  expect(outcome).toMatchObject({ _tag: "Refused", reason: "StateUnsupported" })
  return outcome._tag === "Refused" ? outcome.detail : ""
}

function swallowed(call: () => unknown): object {
  try {
    return { value: call() }
  } catch {
    return { cents: 1n, currency: "EUR", history: [] }
  }
}

function raise(error: unknown): never {
  throw error
}
