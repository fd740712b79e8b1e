import {
  type ActorContext,
  type ActorRow,
  Command,
  defineActors,
  type Determinism,
  Executor,
  Query,
  Replicated,
} from "@lockstep/actor"
import { ActorError, decodeOutcomes, encode, type Mode, type Outcome } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { mode as everywhere, returned, Stage } from "./stage.ts"

const once: Mode = {
  kind: "test",
  replicas: 1,
  traits: { executes: "primary", decides: "primary", reads: ["linearizable", "bounded"] },
}
const DAY_MS = 24 * 3_600_000

const accountOf = (mode: Mode) => {
  @Replicated({ name: "Account", version: 1, mode, onError: "keep" })
  class Account {
    euros = 0

    @Command()
    deposit(euros: number): number {
      return (this.euros += euros)
    }

    @Command()
    refuse(): number {
      this.euros++
      throw new ActorError("Refused", { euros: this.euros })
    }

    @Command()
    decline(): void {
      throw new ActorError("CardError", null)
    }

    @Command()
    print(bytes: number): string {
      this.euros++
      return "x".repeat(bytes)
    }

    @Command()
    hour(context: ActorContext): number {
      this.euros++
      return context.now
    }

    @Query()
    balance(): number {
      return this.euros
    }

    @Query()
    fields(): ReadonlyArray<string> {
      return Object.getOwnPropertyNames(this)
    }
  }
  return Account
}

/** The next version of the class. Its migration records the name of every field it receives. */
const nextOf = (mode: Mode) => {
  @Replicated({
    name: "Account",
    version: 2,
    mode,
    migrations: { 1: (state) => ({ cents: state["euros"] * 100, were: Object.keys(state) }) },
  })
  class Next {
    cents = 0
    were: Array<string> = []

    @Command()
    deposit(euros: number): number {
      return (this.cents += 100 * euros)
    }

    @Query()
    fields(): ReadonlyArray<string> {
      return this.were
    }
  }
  return Next
}

/** One actor, behind either execution model. */
interface Bench {
  /** Sends a call, with an idempotency key if `key` is given. */
  send(key: string | undefined, member: string, ...args: ReadonlyArray<unknown>): Promise<Outcome>
  /** Restores the actor's checkpoint row in a new process that has the next version of the class. */
  upgraded(): Bench
  pass(ms: number): void
  readonly row: Uint8Array
}

function sent(key: string | undefined, args: ReadonlyArray<unknown>): Buffer {
  return encode(key === undefined ? args : { args, key })
}

function voted(determinism: Determinism, actorClass = accountOf(everywhere), rows: Array<ActorRow> = []) {
  const stage = new Stage(determinism, actorClass)
  stage.noteChanges()
  for (const row of rows) stage.actors.restore(row)
  let seq = 0
  let row = rows[0]?.bytes ?? new Uint8Array()
  const bench: Bench = {
    send: async (key, member, ...args) => {
      const outcome = stage.send(actorClass, "ann", member, sent(key, args))
      row = stage.takeChanges(++seq).find(({ type }) => type === "Account")?.bytes ?? row
      return outcome
    },
    upgraded: () =>
      voted(determinism, nextOf(everywhere) as never, [{ type: "Account", key: "ann", bytes: row }]),
    pass: (ms) => stage.pass(ms),
    get row() {
      return row
    },
  }
  return bench
}

function executed(actorClass: new () => object = accountOf(once), first?: Uint8Array, request = {}): Bench {
  let nowMs = 1_700_000_000_000
  let row = first
  const stored = new Map<string, Uint8Array>()
  const executor = new Executor({
    definitions: defineActors([actorClass]),
    clock: () => nowMs,
    random: () => 0.5,
    uuid: () => "",
    onUncaught: () => undefined,
  })
  return {
    send: (key, member, ...args) =>
      new Promise((resolve) =>
        executor.run(
          {
            token: 0,
            client: "crqhmv_1",
            session: 1,
            number: 1,
            actors: [{ type: "Account", key: "ann", id: "ann", row }],
            commands: [{ actor: 0, member, args: sent(key, args), trace: undefined }],
            room: 2 ** 24,
            kind: member === "balance" || member === "fields" ? "query" : "command",
            readRow: (id) => stored.get(id),
            ...request,
          },
          ({ outcomes, rows, pages = [] }) => {
            row = rows[0] ?? row
            for (const { id, bytes } of pages) stored.set(id, bytes)
            for (const outcome of decodeOutcomes(outcomes, 1)) resolve(outcome)
          },
        ),
      ),
    upgraded: () => executed(nextOf(once), row),
    pass: (ms) => {
      nowMs += ms
    },
    get row() {
      return row ?? new Uint8Array()
    },
  }
}

it("stores the mark of an ActorError", async () => {
  const ann = executed()
  const threw = { _tag: "Threw", code: "CardError", data: null, isException: false }
  expect([await ann.send("order-17", "decline"), await ann.send("order-17", "decline")]).toEqual([
    threw,
    threw,
  ])
})

describe.each<[string, () => Bench]>([
  ["all replicas execute", () => voted("guarded")],
  ["all replicas execute, and check", () => voted("checked")],
  ["one replica executes", () => executed()],
])("when %s, a call with an idempotency key", (_name, start) => {
  it("is executed once, and repeats return the first result", async () => {
    const ann = start()
    expect(await ann.send("order-17", "deposit", 5)).toEqual(returned(5))
    expect(await ann.send(undefined, "deposit", 1)).toEqual(returned(6))
    expect(await ann.send("order-17", "deposit", 5)).toEqual(returned(5))
    expect(await ann.send("order-18", "deposit", 5)).toEqual(returned(11))
    expect(await ann.send(undefined, "balance")).toEqual(returned(11))
  })

  it("returns the same error when repeated", async () => {
    const ann = start()
    const threw = { _tag: "Threw", code: "Refused", data: { euros: 1 } }
    expect(await ann.send("order-17", "refuse")).toEqual(threw)
    expect(await ann.send("order-17", "refuse")).toEqual(threw)
    expect(await ann.send(undefined, "balance")).toEqual(returned(1))
  })

  it("is refused without executing if the key was used for a different call", async () => {
    const ann = start()
    await ann.send("order-17", "deposit", 5)
    const refused = {
      _tag: "Refused",
      reason: "InvalidArgument",
      detail: expect.stringContaining('the idempotency key "order-17" was used for another call'),
    }
    expect(await ann.send("order-17", "deposit", 6)).toEqual(refused)
    expect(await ann.send("order-17", "print", 5)).toEqual(refused)
    expect(await ann.send(undefined, "balance")).toEqual(returned(5))
  })

  it("is executed if an earlier call with the key was refused", async () => {
    const ann = start()
    expect(await ann.send("order-17", "deposit")).toMatchObject({ reason: "InvalidArgument" })
    expect(await ann.send("order-17", "deposit", 5)).toEqual(returned(5))
  })

  it("is not executed again if its result was too large to store", async () => {
    const ann = start()
    expect(await ann.send("order-17", "print", 65_000)).toEqual(returned("x".repeat(65_000)))
    expect(await ann.send("order-17", "print", 65_000)).toEqual(returned("x".repeat(65_000)))
    expect(await ann.send("order-18", "print", 66_000)).toEqual(returned("x".repeat(66_000)))
    expect(await ann.send("order-18", "print", 66_000)).toMatchObject({
      reason: "ResultTooLarge",
      detail: expect.stringContaining("is not executed again"),
    })
    expect(await ann.send("order-19", "print", 2 ** 21)).toMatchObject({ reason: "ResultTooLarge" })
    expect(await ann.send("order-19", "print", 2 ** 21)).toMatchObject({ reason: "ResultTooLarge" })
    expect(await ann.send(undefined, "balance")).toEqual(returned(3))
  })

  it("expires one day after execution", async () => {
    const ann = start()
    await ann.send("order-17", "deposit", 5)
    ann.pass(DAY_MS - 60_000)
    expect(await ann.send("order-17", "deposit", 5)).toEqual(returned(5))
    ann.pass(60_000)
    expect(await ann.send("order-17", "deposit", 5)).toEqual(returned(10))
    expect(await ann.send("order-17", "deposit", 5)).toEqual(returned(10))
  })

  it("leaves the row after 1,000 other keys or 1 MiB of results, and is still remembered", async () => {
    const ann = start()
    for (let i = 0; i <= 1000; i++) await ann.send(`order-${i}`, "deposit", 1)
    expect(await ann.send("order-1", "deposit", 1)).toEqual(returned(2))
    expect(await ann.send("order-0", "deposit", 1)).toEqual(returned(1))
    for (let i = 0; i < 20; i++) await ann.send(`page-${i}`, "print", 60_000)
    expect(ann.row.length).toBeLessThan(1_100_000)
    expect(await ann.send("order-1000", "deposit", 1)).toEqual(returned(1001))
    expect(await ann.send("page-19", "print", 60_000)).toEqual(returned("x".repeat(60_000)))
    expect(await ann.send(undefined, "balance")).toEqual(returned(1021))
  })

  it("stores nothing visible to the class's methods or migrations", async () => {
    const ann = start()
    await ann.send(undefined, "deposit", 1)
    const { length } = ann.row
    await ann.send("order-17", "deposit", 5)
    expect(ann.row.length).toBeGreaterThan(length)
    expect(await ann.send(undefined, "fields")).toEqual(returned(["euros"]))
    const next = ann.upgraded()
    expect(await next.send(undefined, "fields")).toEqual(returned(["euros"]))
    expect(await next.send("order-17", "deposit", 5)).toEqual(returned(6))
    expect(await next.send(undefined, "deposit", 5)).toEqual(returned(1100))
    expect(await next.send("order-17", "deposit", 5)).toEqual(returned(6))
  })

  it("is executed every time if it is a query", async () => {
    const ann = start()
    expect(await ann.send("order-17", "balance")).toEqual(returned(0))
    expect(await ann.send("order-17", "deposit", 5)).toEqual(returned(5))
    expect(await ann.send("order-17", "balance")).toEqual(returned(5))
  })

  it("is refused if the key is empty or too long", async () => {
    const ann = start()
    for (const key of ["", "x".repeat(256)])
      expect(await ann.send(key, "deposit", 5)).toMatchObject({ reason: "InvalidArgument" })
    expect(await ann.send("x".repeat(255), "deposit", 5)).toEqual(returned(5))
  })
})
