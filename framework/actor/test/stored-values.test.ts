import {
  type ActorClass,
  Command,
  defineActor,
  defineActors,
  Executor,
  Query,
  Replicated,
} from "@lockstep/actor"
import { ActorError, decodeOutcomes, encode, type Outcome, valueClass } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { runs } from "../../core/test/runs.ts"
import { Random } from "../../testing/src/scheduler/random.ts"
import { AMOUNT, changeAtRandom, describeGraph, NOT_DATA } from "../../testing/src/workloads/odd-values.ts"
import { mode, returned, Stage } from "./stage.ts"

@Replicated({ name: "Account", version: 1, mode })
class Account {
  balance = 0
  data = {}
  lines: Array<unknown> = []

  @Command()
  deposit(cents: number): number {
    return (this.balance += cents)
  }

  @Command()
  change(seed: number): boolean {
    return changeAtRandom(this.data, new Random(seed))
  }

  /** Appends `count` numbers and an odd value. */
  @Command()
  store(kind: string, count: number): void {
    this.balance++
    this.lines.push(...Array.from({ length: count }, () => 0), (NOT_DATA[kind] ?? OTHERS[kind])?.())
  }

  @Command()
  patch(fields: object): void {
    Object.assign(this, fields)
  }

  @Command()
  fail(): void {
    throw new ActorError("No")
  }

  @Query()
  describe(): ReadonlyArray<string> {
    return describeGraph([this.balance, this.data, this.lines])
  }

  @Query()
  last(): ReadonlyArray<unknown> {
    const last = this.lines.at(-1)
    return [this.balance, typeof last, Object.isFrozen(last)]
  }
}

const OTHERS: Record<string, () => unknown> = {
  frozen: () => Object.freeze({ a: 1 }),
  hole: () => Object.assign([], { 3: "closed" }),
  proxy: () => new Proxy({ a: 1 }, {}),
}

@Replicated({ name: "Account", version: 1, mode, values: [AMOUNT] })
class Keeping extends Account {}

@Replicated({ name: "Account", version: 1, mode, values: [AMOUNT], onError: "rollback" })
class Atomic extends Account {}

function stateMachine(actorClass: ActorClass, determinism: "guarded" | "checked" = "guarded") {
  const replica = {
    stage: new Stage(determinism, actorClass),
    send: (member: string, args: unknown) => replica.stage.send(actorClass, "a", member, encode(args)),
    reload: () => {
      const rows = replica.stage.takeChanges(1)
      replica.stage = new Stage(determinism, actorClass)
      replica.stage.noteChanges()
      for (const row of rows) replica.stage.actors.restore(row)
    },
  }
  replica.stage.noteChanges()
  return replica
}

function primary(actorClass: ActorClass) {
  const options = {
    definitions: defineActors([actorClass]),
    clock: () => 0,
    random: () => 0,
    uuid: () => "",
    onUncaught() {},
  }
  let executor = new Executor(options)
  let row: Uint8Array | undefined
  const batch = (...calls: ReadonlyArray<[member: string, args: unknown]>) => {
    const commands = calls.map(([member, args]) => ({
      actor: 0,
      member,
      args: encode(args),
      trace: undefined,
    }))
    const actors = [{ type: "Account", key: "a", id: "a", row }]
    let outcomes: ReadonlyArray<Outcome> = []
    executor.run(
      {
        token: 1,
        client: "crqhmv_1",
        session: 1,
        number: 1,
        actors,
        commands,
        room: 1e6,
        kind: "command",
      },
      (done) => {
        row = done.rows[0] ?? row
        outcomes = decodeOutcomes(done.outcomes, calls.length)
      },
    )
    return outcomes
  }
  return {
    batch,
    send: (member: string, args: unknown) => batch([member, args])[0],
    reload: () => void (executor = new Executor(options)),
  }
}

const UNDONE = {
  reason: "StateUnsupported",
  detail: expect.stringMatching(/^the command was undone: state.*: /),
}

describe.each(
  [Keeping, Atomic].flatMap((actorClass) => [
    [`${actorClass.name} in production`, () => stateMachine(actorClass)] as const,
    [`${actorClass.name} in development`, () => stateMachine(actorClass, "checked")] as const,
    [`${actorClass.name} at a primary`, () => primary(actorClass)] as const,
  ]),
)("%s", (_, start) => {
  it("behaves like plain JavaScript, whenever it is reloaded or a call is undone", () => {
    for (let seed = 0; seed < runs(150, 3); seed++) {
      const [random, replica, plain] = [new Random(seed), start(), new Account()]
      for (let step = 0; step < 15; step++) {
        const change = random.bits()
        expect(replica.send("change", [change]), `seed ${seed}`).toEqual(returned(plain.change(change)))
        if (random.chance(0.2)) replica.send("fail", [])
        if (random.chance(0.2)) replica.send("store", ["an error", 0])
        if (random.chance(0.3)) replica.reload()
      }
      expect(replica.send("describe", []), `seed ${seed}`).toEqual(returned(plain.describe()))
    }
  })

  it("undoes each call that stores something other than data", () => {
    const { send } = start()
    send("deposit", [100])
    for (const kind of Object.keys(NOT_DATA)) expect(send("store", [kind, 0])).toMatchObject(UNDONE)
    expect(send("last", [])).toEqual(returned([100, "undefined", true]))
  })

  it("keeps a copy of a proxy", () => {
    const { send, reload } = start()
    expect(send("store", ["proxy", 0])).toEqual(returned(undefined))
    send("store", ["an error", 0])
    reload()
    expect(send("describe", [])).toMatchObject({
      value: expect.arrayContaining(['Object true a=number:"1"(111)']),
    })
  })

  it.each(["lockstep/answers", "__proto__"])(
    "refuses the key %s in a patch, and remembers its idempotency keys",
    (name) => {
      const { send, reload } = start()
      const deposit = () => send("deposit", { args: [5], key: "once" })
      deposit()
      expect(send("patch", [{ [name]: new Uint8Array() }])).toMatchObject(UNDONE)
      reload()
      expect(deposit()).toEqual(returned(5))
    },
  )
})

describe("a function in a large field", () => {
  it.each([
    ["a checkpoint", (stage: Stage) => void stage.takeChanges(1)],
    ["the journal's next snapshot", (stage: Stage) => stage.pass(60_000)],
  ])("under execution rules 5 is salvaged by %s, which reports it and reloads the actor", (_, salvage) => {
    const { stage, send } = stateMachine(Account)
    stage.semantics = 5
    send("store", ["a function", 300])
    expect(send("last", [])).toEqual(returned([1, "function", false]))
    salvage(stage)
    expect(send("last", [])).toEqual(returned([1, "object", false]))
    expect(stage.actors.takeSalvages()).toMatchObject([
      { type: "Account", key: "a", path: "state.lines[300]" },
    ])
  })

  it("is refused in production, in development, and by a primary", () => {
    for (const { send } of [stateMachine(Account), stateMachine(Account, "checked"), primary(Account)])
      expect(send("store", ["a function", 300])).toMatchObject({
        detail: expect.stringContaining("state.lines[300] is a function"),
      })
  })
})

describe("an actor that has run under execution rules 4", () => {
  function upgraded(...call: [member: string, args: unknown]) {
    const replica = stateMachine(Account)
    replica.stage.semantics = 4
    expect(replica.send(...call)).toEqual(returned(undefined))
    return replica
  }

  it.each(["hole", "a function"])("survives the first call or checkpoint of rules 5: %s", (kind) => {
    for (const checkpoints of [true, false]) {
      const { stage, send, reload } = upgraded("store", [kind, 0])
      stage.semantics = 5
      if (checkpoints) reload()
      expect(send("last", [])).toEqual(returned([1, "object", false]))
    }
  })

  it("is thawed on a replica that has kept it in memory, as on one that has not", () => {
    const { stage, send } = upgraded("store", ["frozen", 0])
    stage.takeChanges(1)
    stage.semantics = 5
    expect(send("last", [])).toEqual(returned([1, "object", false]))
  })

  it("names the remedy if those rules have erased it", () => {
    const { send, reload } = upgraded("store", ["hole", 0])
    reload()
    expect(send("last", [])).toMatchObject({ detail: expect.stringMatching(/lockstep rescue.*is a hole/) })
  })

  it("serves calls although it has a field with the reserved name", () => {
    const { send, reload } = upgraded("patch", [{ "lockstep/answers": 1 }])
    reload()
    expect(send("deposit", [1])).toEqual(returned(1))
  })
})

describe("a primary", () => {
  it("undoes only the offending call of a batch", () => {
    const outcomes = primary(Account).batch(["deposit", [1]], ["store", ["an error", 0]], ["deposit", [1]])
    expect(outcomes).toMatchObject([{ value: 1 }, UNDONE, { value: 2 }])
  })
})

describe("a value class", () => {
  function accountWith(values: unknown): ActorClass {
    @Replicated({ name: "Account", version: 1, mode, values: values as [] })
    class WithValues extends Account {}
    return WithValues
  }
  const withEncode = (encodeValue: () => unknown) =>
    accountWith([valueClass(RegExp, { name: "Pattern", encode: encodeValue, decode: () => /x/ })])
  const recurse = (): unknown => [recurse()]

  it("runs at time zero", () => {
    const times = new Set<number>()
    stateMachine(withEncode(() => void times.add(Date.now()))).send("store", ["a regular expression", 0])
    expect(times).toEqual(new Set([0]))
  })

  it.each([() => crypto.randomUUID().length, () => Math.random() < 2, recurse, () => Math.abs])(
    "costs no actor if its `encode` is %s",
    (faulty) => {
      const { stage, send, reload } = stateMachine(withEncode(faulty))
      for (const count of [0, 300])
        expect(send("store", ["a regular expression", count])).toMatchObject(UNDONE)
      stage.semantics = 5
      send("store", ["a regular expression", 300])
      reload()
      expect(send("last", [])).toEqual(returned([1, "object", false]))
    },
  )

  it("may change its encoding without making queries look like writes", () => {
    let version = 1
    const { send, reload } = primary(withEncode(() => version))
    send("store", ["a regular expression", 0])
    version++
    reload()
    expect(send("last", [])).toEqual(returned([1, "object", false]))
  })

  it.each([
    [AMOUNT, /must be an array/],
    [[URL], /item 1 of `values` needs/],
    [[{ ...AMOUNT, name: "a b" }], /name "a b"/],
    [[{ ...AMOUNT, prototype: Date.prototype }], /built-in class/],
    [[AMOUNT, { ...AMOUNT, name: "Other" }], /two declarations/],
  ])("is checked with its actor class (%#)", (values, message) => {
    expect(() => defineActor(accountWith(values))).toThrow(message)
  })
})
