import {
  type Action,
  type ActorClass,
  type ActorContext,
  actorRowId,
  Command,
  defineActor,
  LONE_PARTITION,
  Query,
  Replicated,
} from "@lockstep/actor"
import { ActorError, encode, GroupName, Malformed, type Outcome, Table, valueClass } from "@lockstep/core"
import { describe, expect, expectTypeOf, it } from "vitest"
import { z } from "zod"
import { StateMachineStage } from "./paged-stage.ts"
import { mode, returned, Stage } from "./stage.ts"

type Script = (self: Account, context: ActorContext) => unknown

/** Numbers the code that an account runs. The list is no module variable, which the determinism check would reset. */
const { script, scriptAt } = ((all: Array<Script>) => ({
  script: (code: Script) => all.push(code) - 1,
  scriptAt: (index: number) => all.at(index)!,
}))([])

@Replicated({
  name: "Account",
  version: 1,
  mode: { ...mode, messaging: { quorum: 1 } },
  messaging: true,
  onError: "keep",
})
class Account {
  balance = 100
  lines = new Table<number, string>()

  @Command()
  deposit(amount: number): number {
    return (this.balance += amount)
  }

  @Command()
  withdraw(amount: number): number {
    this.balance -= amount
    if (this.balance < 0) throw new ActorError("Overdrawn", { balance: this.balance })
    return this.balance
  }

  @Command({ transaction: "group" })
  transfer(to: string, amount: number, context: ActorContext): number {
    const balance = context.call(Account, to).deposit(amount)
    this.withdraw(amount)
    return balance
  }

  @Command({ transaction: "group" })
  run(index: number, context: ActorContext): unknown {
    return scriptAt(index)(this, context)
  }

  @Command({ transaction: "tag" })
  runTagged(index: number, context: ActorContext): unknown {
    return scriptAt(index)(this, context)
  }

  @Query({ transaction: "group" })
  look(index: number, context: ActorContext): unknown {
    return scriptAt(index)(this, context)
  }

  @Command()
  runAlone(index: number, context: ActorContext): unknown {
    return scriptAt(index)(this, context)
  }

  @Command({ args: [z.number().positive(), z.string().default("EUR")], allow: ["main:Account"] })
  charge(amount: number, currency?: string): string {
    return `${amount} ${currency}`
  }

  @Command({ allow: ["main:Other"] })
  freeze(): void {}

  @Query()
  read(): number {
    return this.balance
  }

  helper(): void {}
}

const refused = (reason: string, detail: string) =>
  expect.objectContaining({ reason, detail: expect.stringContaining(detail), isUndone: true })
const threw = (code: string) => expect.objectContaining({ _tag: "Threw", code, isUndone: true })
const late = script((self) => void Promise.resolve().then(() => self.balance++))
const recurse = (): number => recurse() + 1

function ignoringErrors(code: () => unknown): void {
  try {
    code()
  } catch {
    // the transaction must fail all the same
  }
}

describe.each(["guarded", "checked"] as const)("a transaction with determinism: %s", (determinism) => {
  function bank() {
    const paged = new StateMachineStage(Account, determinism)
    const call = (key: string, member: string, ...args: Array<unknown>): Outcome =>
      paged.batch([{ actor: key, member, args }]).at(0)!
    paged.client = paged.stage.client = "memory"
    return {
      paged,
      call,
      run: (code: Script, member = "run", key = "a") => call(key, member, script(code)),
      balances: (...keys: Array<string>) => keys.map((key) => Reflect.get(call(key, "read"), "value")),
    }
  }

  it("changes both actors, creates the callee, and stores both", () => {
    const { paged, call, balances } = bank()
    expect(call("a", "transfer", "b", 30)).toEqual(returned(130))
    expect(paged.stage.actors.size).toBe(2)
    paged.restart()
    expect(call("b", "transfer", "a", 5)).toEqual(returned(75))
    paged.restart()
    expect(balances("a", "b")).toEqual([75, 125])
  })

  it("changes nothing if it fails, although the class keeps a failed command's changes", () => {
    const { paged, call, balances } = bank()
    call("a", "deposit", 1)
    const before = paged.stage.digest
    expect(call("a", "transfer", "b", 500)).toEqual(threw("Overdrawn"))
    expect([paged.stage.digest, paged.stage.actors.size]).toEqual([before, 1])
    expect(balances("a", "b")).toEqual([101, 100])
  })

  it("lets a second call see the first", () => {
    const { run, balances } = bank()
    const twice = run((_, context) => [1, 2].map((amount) => context.call(Account, "b").deposit(amount)))
    expect([twice, balances("b")]).toEqual([returned([101, 103]), [103]])
  })

  it("undoes only the call that has thrown an ActorError, with its own calls", () => {
    const { run, balances } = bank()
    const outcome = run((self, context) => {
      context.call(Account, "c").deposit(1)
      try {
        return context.call(Account, "b").transfer("c", 500)
      } catch (error) {
        self.balance++
        return error instanceof ActorError && [error.code, error.data, error.tookEffect]
      }
    })
    expect(outcome).toEqual(returned(["Overdrawn", { balance: -400 }, "no"]))
    expect(balances("a", "b", "c")).toEqual([101, 100, 101])
  })

  const inB = (code: Script) => (context: ActorContext) => context.call(Account, "b").run(script(code))

  it.each<[string, (context: ActorContext) => unknown, unknown]>([
    ["an exception", inB(() => JSON.parse("{")), threw("SyntaxError")],
    ["a stack overflow", inB(recurse), threw("RangeError")],
    ["a timer", inB(() => setTimeout(() => {})), refused("Nondeterminism", "setTimeout")],
    ["a promise", inB(() => Promise.resolve()), refused("AsyncCommand", 'Account("b").run')],
    ["a result that is not data", inB(() => recurse), refused("ResultUnsupported", 'Account("b").run')],
    [
      "a state that is not data",
      inB((self) => void Object.assign(self, { many: [...Array.from({ length: 999 }, () => 0), recurse] })),
      refused("StateUnsupported", "state.many[999]"),
    ],
    ["a table's refusal", inB((self) => self.lines.set(NaN, "")), refused("StateUnsupported", "key")],
    [
      "a schema's refusal",
      (context) => context.call(Account, "b").charge(-1),
      refused("InvalidArgument", "argument 1"),
    ],
    [
      "a forbidden call",
      (context) => context.call(Account, "b").freeze(),
      refused("Forbidden", '"main:Account"'),
    ],
    ["an empty key", (context) => context.call(Account, "").read(), refused("InvalidArgument", "actor key")],
    [
      "a key that is no string",
      (context) => context.call(Account, 1n as never).read(),
      refused("InvalidArgument", "bigint"),
    ],
    [
      "an undecorated method",
      (context) => context.call(Account, "b").helper(),
      refused("InvalidArgument", "@Command()"),
    ],
    [
      "a class of another group",
      (context) => context.call(Tariff, "b").fee(),
      refused("InvalidArgument", "not in group main"),
    ],
    [
      "a call to itself",
      (context) => context.call(Account, "a").read(),
      refused("InvalidArgument", "already running run"),
    ],
    [
      "a call back",
      inB((_, context) => context.call(Account, "a").read()),
      refused("InvalidArgument", "already running"),
    ],
  ])("fails for %s, even if it catches that", (_, act, outcome) => {
    const { paged, run } = bank()
    const failed = run((self, context) => {
      context.call(Account, "c").deposit(1)
      ignoringErrors(() => act(context))
      ignoringErrors(() => context.call(Account, "d").runAlone(script(() => decodeURI("%"))))
      self.balance++
    })
    expect([failed, paged.stage.actors.size]).toEqual([outcome, 0])
  })

  it("reports a callee's exception once, under the callee's name", () => {
    const { paged, run } = bank()
    run((_, context) => context.call(Account, "b").runAlone(script(() => JSON.parse("{"))))
    expect(paged.stage.actors.takeUncaught()).toMatchObject([
      { target: "Account/runAlone", error: { name: "SyntaxError" } },
    ])
  })

  it("is still guarded after a call, with its own clock and randomness", () => {
    const { run } = bank()
    const after = (code: (context: ActorContext) => unknown) =>
      run((_, context) => [context.call(Account, "b").deposit(1), code(context)][1])
    expect(after(() => crypto.randomUUID())).toEqual(refused("Nondeterminism", 'Account("a").run'))
    expect(after(({ now }) => Date.now() === now && Math.random() < 1)).toEqual(returned(true))
    const before = run((_, context) => [
      ignoringErrors(() => performance.now()),
      context.call(Account, "b").read(),
    ])
    expect(before).toEqual(refused("Nondeterminism", "performance.now"))
  })

  it("gives each callee its own id and seed, and its caller's name and time", () => {
    const view = script((_, c) => [c.key, c.caller, c.callerName, c.now, c.id, c.uuid(), Math.random()])
    const outcome = bank().run((self, context) => [
      scriptAt(view)(self, context),
      ...["b", "b"].map((key) => context.call(Account, key).runAlone(view)),
    ])
    const [own, first, second]: [Array<unknown>, Array<unknown>, Array<unknown>] = Reflect.get(
      outcome,
      "value",
    )
    expect(first.slice(0, 5)).toEqual(["b", "main:Account:a", "main:Account", own[3], "memory/1/1/1"])
    expect(new Set([own, first, second].flatMap((one) => one.slice(4))).size).toBe(9)
  })

  it("applies the callee's schemas and `allow`, and copies arguments and results", () => {
    const { run } = bank()
    expect(run((_, context) => context.call(Account, "b").charge(5))).toEqual(returned("5 EUR"))
    const list = script((self) => (Reflect.set(self, "list", [Buffer.of(1)]), Reflect.get(self, "list")))
    const changed = run((_, context) => {
      const result = context.call(Account, "b").runAlone(list) as [Buffer]
      context.call(Account, "c").runAlone(script(() => Buffer.alloc(9, 7)))
      return [result.push(result[0]), result[0][0]]
    })
    expect(changed).toEqual(returned([2, 1]))
    expect(run((self) => Reflect.get(self, "list").length, "run", "b")).toEqual(returned(1))
  })

  it("reads a snapshot in a query, which creates nothing and can call only queries", () => {
    const { paged, call, run } = bank()
    call("b", "deposit", 1)
    const total = run(
      (self, context) =>
        self.balance + ["b", "c"].reduce((sum, key) => sum + context.call(Account, key).read(), 0),
      "look",
    )
    expect([total, paged.stage.actors.size]).toEqual([returned(301), 1])
    const writing = run((_, context) => context.call(Account, "b").deposit(1), "look")
    expect(writing).toEqual(refused("InvalidArgument", "can call only queries"))
  })

  it("notices a query's write to a table, unless the query takes it back", () => {
    const { run } = bank()
    const look = (index: number) => run((_, context) => context.call(Account, "b").look(index))
    expect(look(script((self) => self.lines.set(1, "new").size))).toEqual(
      determinism === "checked" ? refused("QueryChangedState", "look") : returned(1),
    )
    expect(look(script((self) => self.lines.set(1, "new").delete(1)))).toEqual(returned(true))
  })

  it("keeps no change that a query makes", () => {
    const { call, run, balances } = bank()
    call("b", "deposit", 1)
    const outcome = run((_, context) => context.call(Account, "b").look(script((self) => ++self.balance)))
    expect(outcome).toEqual(determinism === "checked" ? refused("QueryChangedState", "look") : returned(102))
    expect(balances("b")).toEqual([101])
  })

  it("refuses context.call in a method without the option, and a handle outside its method", () => {
    const { run, balances } = bank()
    const plain = (self: Account, context: ActorContext) =>
      self.withdraw(1) + context.call(Account, "c").read()
    const forgotten = refused("StateUnsupported", "in the decorator of Account/runAlone")
    expect([run(plain, "runAlone"), balances("a")]).toEqual([forgotten, [100]])
    expect(run((_, context) => context.call(Account, "b").runAlone(script(plain)))).toEqual(forgotten)
    let kept = () => 0
    run((_, context) => void (kept = context.call(Account, "b").read))
    expect(() => kept()).toThrow("only by the method that has made it")
    expect(run(() => kept())).toEqual(threw("Error"))
  })

  it.each([
    [
      "its own code",
      (context: ActorContext) =>
        void (async () => context.call(Account, "b").withdraw(500))().catch(() => {}),
    ],
    ["a callee", (context: ActorContext) => context.call(Account, "b").runAlone(late)],
  ])("fails if %s creates a promise, which could swallow a refusal", async (_, code) => {
    const { run, balances } = bank()
    const outcome = run((self, context) => void [self.withdraw(10), code(context)])
    expect(outcome).toEqual(refused("AsyncCommand", "created a promise"))
    await Promise.resolve()
    expect(balances("a", "b")).toEqual([100, 100])
  })

  it("survives an asynchronous recursion without end", () => {
    const dive = async (): Promise<unknown> => dive().catch(() => {})
    expect(bank().run(() => void dive())).toEqual(refused("AsyncCommand", "created a promise"))
  })

  it("like any command, is undone if it leaves code behind that would write later", async () => {
    const { call, balances } = bank()
    call("a", "deposit", 1)
    expect(call("a", "runAlone", late)).toEqual(refused("AsyncCommand", "runAlone created a promise"))
    await Promise.resolve()
    expect(balances("a")).toEqual([101])
  })

  it("like any command, is undone if an async callback has swallowed its refusal", async () => {
    const { call, balances } = bank()
    call("a", "deposit", 1)
    const promises: Array<Promise<number>> = []
    const withdrawAll = script((self) => void promises.push(...[60, 60].map(async (n) => self.withdraw(n))))
    const outcome = call("a", "runAlone", withdrawAll)
    await Promise.allSettled(promises)
    expect(outcome).toEqual(refused("AsyncCommand", "runAlone created a promise"))
    expect(balances("a")).toEqual([101])
  })

  it("may log through a sink that creates promises", () => {
    const { paged, run } = bank()
    paged.stage.position = { observer: { log: () => void Promise.resolve() } as never }
    expect(run((_, context) => context.log.info("paid"))).toEqual(returned(undefined))
  })

  it("under execution rules 5 keeps no change that a callee makes after its end", async () => {
    const { paged, run, balances } = bank()
    paged.stage.semantics = 5
    expect(run((_, context) => context.call(Account, "b").runAlone(late))).toEqual(returned(undefined))
    await Promise.resolve()
    expect(balances("b")).toEqual([100])
  })

  it("takes no argument in place of its context", () => {
    expect(bank().call("a", "transfer", "b", 1, {})).toMatchObject({ detail: "expected 2 arguments, got 3" })
  })

  it("checks the tag with one partition, also in a callee's calls", () => {
    const { run } = bank()
    const reading = (key: string) => (_: Account, context: ActorContext) => context.call(Account, key).read()
    const foreign = refused("InvalidArgument", "same {tag}")
    expect(run(reading("{x}b"), "runTagged", "{x}a")).toEqual(returned(100))
    expect(run(reading("{y}b"), "runTagged", "{x}a")).toEqual(foreign)
    expect(run(reading("b"), "runTagged", "a")).toEqual(foreign)
    const onward = script(reading("{y}c"))
    expect(run((_, context) => context.call(Account, "{x}b").run(onward), "runTagged", "{x}a")).toEqual(
      foreign,
    )
  })

  it.each([
    ["run", { partitions: 2, tags: true }, refused("InvalidArgument", "one partition")],
    ["runTagged", { partitions: 2 }, refused("InvalidArgument", "placement tags")],
    ["runTagged", { partitions: 2, tags: true }, returned(1)],
  ])("answers %s in a group with %o, whatever the keys", (member, partitioning, outcome) => {
    const { paged, run } = bank()
    paged.stage.position = { facts: { ...LONE_PARTITION, partitioning: () => partitioning } }
    expect(run(() => 1, member, "{x}a")).toEqual(outcome)
  })

  it("heeds the callee's backlog, quarantine and open runs", () => {
    const { paged, call, run } = bank()
    const withFacts = (facts: object) => (paged.stage.position = { facts: { ...LONE_PARTITION, ...facts } })
    withFacts({ overloadOf: () => "full" })
    expect(call("a", "transfer", "b", 1)).toEqual(refused("Backlogged", 'Account("b").deposit: full'))
    expect(run((_, context) => context.call(Account, "b").read())).toEqual(returned(100))
    withFacts({ quarantineOf: ({ key }: { key: string }) => (key === "b" ? "stuck" : undefined) })
    expect(call("a", "transfer", "b", 1)).toEqual(refused("Stuck", "stuck"))
    withFacts({ hasOpenRuns: ({ key }: { key: string }) => key === "b" })
    const closing = script((_, context) => context.delete())
    expect(run((_, context) => context.call(Account, "b").runAlone(closing))).toEqual(threw("RunsOpen"))
    expect(run((_, context) => context.call(Account, "c").runAlone(closing))).toEqual(returned(undefined))
  })

  it("refuses past 1,000 calls, a depth of 8, and a million copied values", () => {
    const { run } = bank()
    const reading = (count: number) =>
      run((_, context) => Array.from({ length: count }, () => context.call(Account, "b").read()).length)
    expect([reading(1000), reading(1001)]).toEqual([returned(1000), refused("InvalidArgument", "1000 calls")])
    const nesting = (depth: number): number =>
      script((_, context) => depth && context.call(Account, `n${depth}`).run(nesting(depth - 1)))
    const nested = (depth: number) => run((self, context) => scriptAt(nesting(depth))(self, context))
    expect([nested(8), nested(9)]).toEqual([returned(0), refused("InvalidArgument", "8 deep")])
    run((self) => void Object.assign(self, { many: Array.from({ length: 10_000 }, () => 0) }), "run", "b")
    expect([reading(99), reading(100)]).toEqual([returned(99), refused("InvalidArgument", "in a Table")])
  })

  it("changes actors of at most 32 MiB, however often it calls each", () => {
    const { run } = bank()
    const fill = script((self) => void Object.assign(self, { text: "x".repeat(2 ** 20) }))
    const filling = (calls: number, actors: number) =>
      run((_, context) => {
        for (let i = 0; i < calls; i++) context.call(Account, `n${i % actors}`).runAlone(fill)
      })
    expect([filling(32, 32), filling(40, 31)]).toEqual([
      refused("InvalidArgument", "33554432 bytes"),
      returned(undefined),
    ])
  })

  it("shares the limit of written bytes among its calls", () => {
    const { run } = bank()
    const fill = script((self) => {
      for (let i = 0; i < 100; i++) self.lines.set(i, "x".repeat(60_000))
    })
    const filling = (...keys: Array<string>) =>
      run((_, context) => keys.forEach((key) => context.call(Account, key).runAlone(fill)))
    expect(filling("b", "c", "d")).toEqual(refused("StateUnsupported", "16777216 bytes"))
    expect(filling("b", "c")).toEqual(returned(undefined))
  })

  it("keeps, undoes and deletes a callee's table with its fields", () => {
    const { paged, run } = bank()
    const fill = (text: string) =>
      script((self) => {
        for (let i = 0; i < 500; i++) self.lines.set(i, text.repeat(50))
      })
    const inCallee = (...steps: Array<number>) =>
      run((_, context) => steps.map((step) => context.call(Account, "b").runAlone(step)).at(-1))
    const last = script((self) => self.lines.get(499)?.slice(0, 3))
    inCallee(fill("old"))
    expect(paged.pages().length).toBeGreaterThan(10)
    expect(
      inCallee(
        fill("new"),
        script((self) => self.withdraw(500)),
      ),
    ).toEqual(threw("Overdrawn"))
    paged.restart()
    expect([inCallee(last), paged.holds("newnew")]).toEqual([returned("old"), false])
    expect(
      inCallee(
        script((_, context) => context.delete()),
        last,
      ),
    ).toEqual(returned(undefined))
    expect(paged.pages()).toEqual([])
  })

  it("keeps a callee's idempotency keys when it changes, deletes and creates it", () => {
    const { paged, run, balances } = bank()
    const keyed = () => paged.stage.send(Account, "b", "deposit", encode({ args: [1], key: "k" }))
    keyed()
    const steps = [
      script((self) => self.deposit(5)),
      script((_, context) => context.delete()),
      script(() => 0),
    ]
    for (const [i, step] of steps.entries()) {
      run((_, context) => context.call(Account, "b").runAlone(step))
      expect([keyed(), paged.stage.actors.size]).toEqual([returned(101), i === 1 ? 1 : 2])
      paged.restart()
    }
    expect(balances("b")).toEqual([100])
  })

  it("executes once for an idempotency key, also after its own error, but not after a refusal", () => {
    const { paged, call, balances } = bank()
    const keyed = (key: string, ...args: Array<unknown>) =>
      paged.stage.send(Account, "a", "transfer", encode({ args, key }))
    expect([keyed("1", "b", 30), keyed("1", "b", 30)]).toEqual([returned(130), returned(130)])
    keyed("2", "b", 80)
    call("a", "deposit", 100)
    expect(keyed("2", "b", 80)).toEqual(threw("Overdrawn"))
    expect([keyed("3", "a", 1)._tag, keyed("3", "b", 1)]).toEqual(["Refused", returned(131)])
    expect(balances("a", "b")).toEqual([169, 131])
  })

  it("is not repeated when a later overflow rebuilds one of its actors", () => {
    const { call, run, balances } = bank()
    for (const key of ["a", "b"]) call(key, "deposit", 1)
    call("a", "transfer", "b", 30)
    for (const key of ["a", "b"]) {
      call(key, "deposit", 1)
      expect(run((self) => self.deposit(7) + recurse(), "runAlone", key)).toEqual(threw("RangeError"))
    }
    expect(balances("a", "b")).toEqual([72, 132])
  })

  it("leaves a checkpoint in progress with the earlier states", () => {
    const [{ paged, call }, twin] = [bank(), bank()]
    for (const one of [call, twin.call]) for (const key of ["a", "b"]) one(key, "deposit", 1)
    paged.mark()
    call("a", "transfer", "b", 30)
    paged.finishCheckpoint()
    twin.paged.store()
    expect(paged.disk).toEqual(twin.paged.disk)
  })

  it("returns the actions of its callees in their order, without those of an undone call", () => {
    const { paged, run } = bank()
    paged.stage.position = { routes: { own: GroupName("main"), groupOf: () => GroupName("main") } }
    const cancelling = (name: string, amount = 0) =>
      script((self, context) => [context.cancel(name), self.withdraw(amount)])
    run((_, context) => {
      context.cancel("first")
      context.call(Account, "b").runAlone(cancelling("second"))
      ignoringErrors(() => context.call(Account, "c").runAlone(cancelling("undone", 500)))
      context.call(Account, "d").deposit(1)
      context.call(Account, "e").read()
      context.cancel("last")
    })
    const cancel = (name: string): Action => ({ _tag: "Cancel", name })
    const called = (key: string, ...actions: Array<Action>) => ({
      _tag: "Called",
      type: "Account",
      key,
      actions,
    })
    expect(paged.stage.actions).toEqual([
      cancel("first"),
      called("b", cancel("second")),
      called("d"),
      cancel("last"),
    ])
  })

  it("shares the limit of sent bytes among its calls", () => {
    const { paged, run } = bank()
    paged.stage.position = { routes: { own: GroupName("main"), groupOf: () => GroupName("main") } }
    const event = "x".repeat(65_000)
    const emitting = script((_, context) => {
      for (let i = 0; i < 600; i++) context.emit(event)
    })
    const outcome = run((_, context) =>
      ["b", "c"].map((key) => context.call(Account, key).runAlone(emitting)),
    )
    expect(outcome).toEqual(threw("InvalidArgument"))
  })

  it("fails with the same outcome and state wherever the stack runs out", () => {
    const { paged, call, run } = bank()
    for (const key of ["a", "b"]) call(key, "deposit", 1)
    const before = paged.stage.digest
    for (let padding = 0; padding < 40; padding++) {
      if (padding % 2 === 0) paged.restart()
      const outcome = run((_, context) => {
        // The deepest frames make the first calls, with ever more stack.
        const descend = (...unused: Array<number>): void => {
          ignoringErrors(() => descend())
          if (!isOver) context.call(Account, "b").charge(1 + unused.length)
          isOver = true
        }
        let isOver = false
        descend(...Array.from({ length: 3 * padding }, () => 0))
      })
      expect([outcome, paged.stage.digest]).toEqual([threw("RangeError"), before])
    }
    expect(call("a", "transfer", "b", 1)).toEqual(returned(102))
  })

  it("rethrows a damaged row or page outside user code", () => {
    const { paged, call, run } = bank()
    run(
      (self) => {
        for (let i = 0; i < 500; i++) self.lines.set(i, "x".repeat(99))
      },
      "run",
      "b",
    )
    call("c", "deposit", 1)
    paged.restart()
    paged.disk.set(actorRowId("Account", "c"), Buffer.of(1, 0, 255))
    expect(() => run((_, context) => ignoringErrors(() => context.call(Account, "c").read()))).toThrow(
      Malformed,
    )
    paged.isDamaged = true
    const reading = script((self) => ignoringErrors(() => self.lines.get(7)))
    expect(() => run((_, context) => context.call(Account, "b").runAlone(reading))).toThrow(Malformed)
  })
})

@Replicated({ name: "Tariff", version: 1, mode })
class Tariff {
  @Query()
  fee(): number {
    return 1
  }
}

describe("a transaction's determinism check", () => {
  let hidden = 0

  it.each([
    ["gave different results", () => hidden++],
    [
      "left different states",
      (_: Account, context: ActorContext) => void context.call(Account, "b").deposit(hidden++),
    ],
    [
      "sent different messages",
      (_: Account, context: ActorContext) => void context.call(Account, `b${hidden++}`).deposit(1),
    ],
  ])("refuses one whose two runs %s", (difference, code) => {
    const stage = Object.assign(new Stage("checked", Account), { client: "memory" })
    expect([stage.call(Account, "run", script(code)), stage.actors.size]).toEqual([
      refused("Nondeterminism", difference),
      0,
    ])
  })
})

describe("a callee of an earlier version", () => {
  class Money {
    constructor(readonly cents: number) {}
  }

  function versionOf(version: number, migration?: (old: Record<string, never>) => never): ActorClass {
    const values = [
      valueClass(Money, {
        name: "Money",
        encode: ({ cents }) => cents,
        decode: (cents: number) => new Money(cents),
      }),
    ]
    @Replicated({ name: "Purse", version, mode, values, ...(migration && { migrations: { 1: migration } }) })
    class Purse {
      money = new Money(1)
      lines = new Table<number, string>()

      @Command()
      fill(): void {
        for (let i = 0; i < 500; i++) this.lines.set(i, "x".repeat(99))
      }

      @Query()
      read(): Money {
        return this.money
      }

      @Command()
      keep(): void {}

      @Command({ transaction: "group" })
      visit(member: "read" | "keep", isFailing: boolean, context: ActorContext): unknown {
        const result = context.call(Purse, "b")[member]()
        if (isFailing) throw new ActorError("Failed")
        return result instanceof Money ? result.cents : result
      }
    }
    return Purse
  }

  function upgraded(migration: (old: Record<string, never>) => object) {
    const paged = new StateMachineStage(versionOf(1))
    paged.client = "memory"
    paged.batch([{ actor: "b", member: "fill" }])
    paged.restart(versionOf(2, migration as never))
    return { paged, row: () => (paged.store(), paged.disk.get(actorRowId("Purse", "b"))!) }
  }

  it("is migrated only by a command that is kept", () => {
    const { paged, row } = upgraded(() => ({ money: new Money(2), lines: new Table() }))
    const before = row()
    expect(paged.call("visit", "read", false)).toEqual(returned(2))
    expect(paged.call("visit", "keep", true)).toEqual(threw("Failed"))
    expect([row(), paged.pages().length > 0]).toEqual([before, true])
    paged.call("visit", "keep", false)
    expect([row()[0], paged.pages()]).toEqual([2, []])
  })

  it("fails the transaction if its migration fails", () => {
    const { paged } = upgraded(() => JSON.parse("{"))
    expect(paged.call("visit", "read", false)).toEqual(refused("StateUnsupported", "threw SyntaxError"))
    expect(paged.stage.actors.takeUncaught()).toMatchObject([{ target: "Purse/migrations" }])
  })
})

describe("a transaction in a crowded heap", () => {
  it("keeps its own idempotency keys, although its callees displace it from the working set", () => {
    const stage = new Stage(
      { determinism: "guarded", callers: "unrestricted", isHeapCrowded: () => true },
      Account,
    )
    const keyed = () => stage.send(Account, "a", "deposit", encode({ args: [1], key: "k" }))
    const visiting = script((_, context) =>
      Array.from({ length: 40 }, (__, i) => context.call(Account, `b${i}`).deposit(1)).at(0),
    )
    keyed()
    expect([1, 2, 3].map(() => stage.callKey(Account, "a", "run", visiting))).toEqual(
      [101, 102, 103].map(returned),
    )
    expect(keyed()).toEqual(returned(101))
  })
})

describe("the option `transaction`", () => {
  function defined(options: object, classMode = mode) {
    @Replicated({ name: "Declared", version: 1, mode: classMode })
    class Declared {
      @Command(options)
      act(): void {}
    }
    return () => defineActor(Declared)
  }

  it("is refused with another value, and in a mode without a log", () => {
    expect(defined({ transaction: true })).toThrow(
      'Declared.act: true is not a valid value for transaction. Use "group" or "tag".',
    )
    const single = {
      ...mode,
      kind: "primary-backup",
      traits: { ...mode.traits, executes: "primary" },
    } as const
    expect(defined({ transaction: "group" }, single)).toThrow(
      "Declared.act: a primary-backup class cannot have transactions",
    )
  })

  it("is inherited by an override", () => {
    @Replicated({ name: "Savings", version: 1, mode })
    class Savings extends Account {
      @Command()
      override transfer(to: string, amount: number, context: ActorContext): number {
        return super.transfer(to, amount + 1, context)
      }
    }
    expect(new Stage("checked", Account, Savings).call(Savings, "transfer", "b", 1)).toEqual(returned(102))
  })

  it("types a callee's methods without the context, also where their results are inferred", () => {
    class Inferred {
      first<Item>(items: Array<Item>) {
        return items[0]
      }

      pass(to: string, context: ActorContext) {
        return context.call(Inferred, to).first([context.call(Account, to).transfer("b", 1)])
      }
    }
    expectTypeOf<ReturnType<Inferred["pass"]>>().toEqualTypeOf<number | undefined>()
    // @ts-expect-error -- the amount is a number
    const wrong = (context: ActorContext) => context.call(Account, "b").transfer("c", "1")
    expectTypeOf(wrong).returns.toBeNumber()
  })
})
