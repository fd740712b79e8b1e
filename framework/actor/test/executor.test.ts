import {
  type ActorContext,
  Command,
  defineActors,
  type ExecutionResult,
  type ExecutionRequest,
  Executor,
  Query,
  Replicated,
} from "@lockstep/actor"
import { ActorError, decode, decodeOutcomes, encode, type Mode, Unsupported } from "@lockstep/core"
import { describe, expect, it } from "vitest"

const mode = {
  kind: "test",
  replicas: 1,
  traits: { executes: "primary", decides: "primary", reads: ["linearizable", "bounded"] },
} as const satisfies Mode

@Replicated({ name: "Shelf", version: 1, mode, onError: "keep" })
class Shelf {
  items: Array<string> = []
  junk: unknown = null

  @Command()
  async put(item: string, context: ActorContext): Promise<string> {
    await Promise.resolve()
    puts++
    this.items.push(item)
    return `${context.id} at ${context.now}`
  }

  @Command()
  add(item: string): number {
    return this.items.push(item)
  }

  @Command()
  take(): string {
    const item = this.items.pop()
    if (item === undefined) throw new ActorError("Empty", { left: 0 })
    return item
  }

  @Command()
  async spoil(): Promise<void> {
    await Promise.resolve()
    this.junk = Array.from({ length: 300 }, () => () => undefined) // only the end of the batch checks so many
  }

  @Command()
  async refuse(): Promise<void> {
    throw Object.assign(new Error("SoldOut"), { _tag: "ActorError", code: "SoldOut", data: { left: 0 } })
  }

  @Command()
  async fail(): Promise<void> {
    this.items.push("before")
    await Promise.resolve()
    throw new TypeError("broken")
  }

  @Command()
  async leak(context: ActorContext): Promise<void> {
    leaked = context
  }

  @Command()
  fill(bytes: number): Uint8Array {
    this.items.push("filled")
    return new Uint8Array(bytes)
  }

  @Command()
  pile(): void {
    this.items.push("more")
    this.pile()
  }

  @Query()
  count(): number {
    return this.items.length
  }

  @Query()
  greedy(): number {
    this.items.push("more")
    return 1
  }
}

let puts = 0
let leaked: ActorContext | undefined

const ROOM = 1024

function stage() {
  const uncaught: Array<string> = []
  const executor = new Executor({
    definitions: defineActors([Shelf]),
    clock: () => 5,
    random: () => 0.5,
    uuid: () => "uuid",
    onUncaught: ({ target }) => uncaught.push(target),
  })
  let row: Uint8Array | undefined
  let token = 0
  const run = async (
    member: string,
    args: ReadonlyArray<unknown> = [],
    kind: ExecutionRequest["kind"] = "command",
  ) => {
    token++
    const execution: ExecutionRequest = {
      token,
      client: "crqhmv_1",
      session: 1,
      number: 10 * token,
      actors: [{ type: "Shelf", key: "a", id: "Shelf a", row }],
      commands: [{ actor: 0, member, args: encode(args), trace: undefined }],
      room: ROOM,
      kind,
    }
    const executed = await new Promise<ExecutionResult>((resolve) => executor.run(execution, resolve))
    row = executed.rows[0] ?? row
    expect(executed.token).toBe(token)
    return { outcome: decodeOutcomes(executed.outcomes, 1)[0], isChanged: executed.rows[0] !== undefined }
  }
  return { executor, run, uncaught }
}

describe("a command executed by a single replica", () => {
  it("may be asynchronous, and sees its id and the local time", async () => {
    const { run } = stage()
    expect(await run("put", ["apple"])).toEqual({
      outcome: { _tag: "Returned", value: "crqhmv_1/1/10 at 5" },
      isChanged: true,
    })
    expect(await run("count", [], "query")).toEqual({
      outcome: { _tag: "Returned", value: 1 },
      isChanged: false,
    })
    expect((await run("take")).outcome).toEqual({ _tag: "Returned", value: "apple" })
  })

  it("reports an ActorError, and produces a row only if the state changed", async () => {
    const { run, uncaught } = stage()
    await run("put", ["apple"])
    await run("take")
    expect(await run("take")).toEqual({
      outcome: { _tag: "Threw", code: "Empty", data: { left: 0 } },
      isChanged: false,
    })
    expect(uncaught).toEqual([])
  })

  it("reports an ActorError from another copy of Lockstep", async () => {
    const { run, uncaught } = stage()
    expect((await run("refuse")).outcome).toEqual({ _tag: "Threw", code: "SoldOut", data: { left: 0 } })
    expect(uncaught).toEqual([])
  })

  it("keeps changes made before an uncaught error, and reports the error to the operator", async () => {
    const { run, uncaught } = stage()
    expect(await run("fail")).toMatchObject({
      outcome: { _tag: "Threw", code: "TypeError" },
      isChanged: true,
    })
    expect((await run("count", [], "query")).outcome).toEqual({ _tag: "Returned", value: 1 })
    expect(uncaught).toEqual(["Shelf/fail"])
  })

  it("is rolled back if it leaves non-serializable state", async () => {
    const { run } = stage()
    await run("put", ["apple"])
    expect(await run("spoil")).toMatchObject({
      outcome: { _tag: "Refused", reason: "StateUnsupported" },
      isChanged: false,
    })
    expect((await run("take")).outcome).toEqual({ _tag: "Returned", value: "apple" })
  })

  it("is refused and rolled back if it is a query that changes state", async () => {
    const { run } = stage()
    await run("put", ["apple"])
    expect((await run("greedy", [], "query")).outcome).toMatchObject({ reason: "QueryChangedState" })
    expect((await run("count", [], "query")).outcome).toEqual({ _tag: "Returned", value: 1 })
  })

  it("cannot use its context after it ends", async () => {
    const { run } = stage()
    await run("leak")
    expect(() => leaked?.now).toThrow("after its command had ended")
  })

  it("is refused for an unknown method or invalid arguments", async () => {
    const { run } = stage()
    expect((await run("nothing")).outcome).toMatchObject({ _tag: "Refused", reason: "UnknownMethod" })
    expect((await run("put", [1, 2, 3])).outcome).toMatchObject({
      _tag: "Refused",
      reason: "InvalidArgument",
    })
  })

  it("reports ResultTooLarge for an oversized result, and keeps its changes", async () => {
    const { run } = stage()
    expect(await run("fill", [2 * 1024 * 1024])).toMatchObject({
      outcome: { _tag: "Refused", reason: "ResultTooLarge" },
      isChanged: true,
    })
    expect((await run("fill", [10])).outcome).toEqual({ _tag: "Returned", value: new Uint8Array(10) })
  })

  it("is rolled back without affecting other actors in its batch", async () => {
    const { executor } = stage()
    const actors = ["a", "b"].map((key) => ({ type: "Shelf", key, id: key, row: undefined }))
    const commands = [
      { actor: 0, member: "put", args: encode(["apple"]), trace: undefined },
      { actor: 1, member: "spoil", args: encode([]), trace: undefined },
      { actor: 0, member: "take", args: encode([]), trace: undefined },
      { actor: 1, member: "put", args: encode(["pear"]), trace: undefined },
    ]
    const { outcomes, rows } = await new Promise<ExecutionResult>((resolve) =>
      executor.run(
        {
          token: 1,
          client: "crqhmv_1",
          session: 1,
          number: 0,
          actors,
          commands,
          room: ROOM,
          kind: "command",
        },
        resolve,
      ),
    )
    expect(decodeOutcomes(outcomes, 4)).toMatchObject([
      { _tag: "Returned" },
      { _tag: "Refused", reason: "StateUnsupported" },
      { _tag: "Returned", value: "apple" },
      { _tag: "Refused", reason: "StateUnsupported" },
    ])
    expect(rows.map((row) => row !== undefined)).toEqual([true, false])
  })

  it("keeps its stored idempotent outcome when the rest of its batch is rolled back", async () => {
    const { executor } = stage()
    const put = (key: string) => ({
      actor: 0,
      member: "put",
      args: encode({ args: ["apple"], key }),
      trace: undefined,
    })
    const spoil = { actor: 0, member: "spoil", args: encode([]), trace: undefined }
    const run = (number: number, row: Uint8Array | undefined, commands: ExecutionRequest["commands"]) =>
      new Promise<ExecutionResult>((resolve) => {
        const actors = [{ type: "Shelf", key: "a", id: "a", row }]
        executor.run(
          { token: 1, client: "crqhmv_1", session: 1, number, actors, commands, room: ROOM, kind: "command" },
          resolve,
        )
      })
    const first = await run(0, undefined, [put("one")])
    const [told] = decodeOutcomes(first.outcomes, 1)
    const next = await run(1, first.rows[0], [put("one"), put("two"), put("two"), spoil])
    const undone = { _tag: "Refused", reason: "StateUnsupported" }
    expect(decodeOutcomes(next.outcomes, 4)).toMatchObject([told, undone, undone, undone])
    const last = await run(5, first.rows[0], [put("two")])
    expect(decodeOutcomes(last.outcomes, 1)).toMatchObject([{ _tag: "Returned" }])
  })

  it("derives its id from its idempotency key, regardless of the caller", async () => {
    const { executor } = stage()
    const idFor = (client: string, key: string) =>
      new Promise((resolve) => {
        const actors = [{ type: "Shelf", key: "a", id: "a", row: undefined }]
        const commands = [
          { actor: 0, member: "put", args: encode({ args: ["apple"], key }), trace: undefined },
        ]
        executor.run(
          { token: 1, client, session: 1, number: 0, actors, commands, room: ROOM, kind: "command" },
          ({ outcomes }) => resolve(decodeOutcomes(outcomes, 1)[0]),
        )
      })
    expect(await idFor("crqhmv", "one")).toEqual(await idFor("drqhmv", "one"))
    expect(await idFor("crqhmv", "one")).not.toEqual(await idFor("crqhmv", "two"))
  })

  it("keeps its outcomes separate from those of concurrent batches", async () => {
    const { executor } = stage()
    const outcome = (key: string, ...members: ReadonlyArray<string>): Promise<ExecutionResult> =>
      new Promise((resolve) =>
        executor.run(
          {
            token: 1,
            client: "crqhmv_1",
            session: 1,
            number: 0,
            actors: [{ type: "Shelf", key, id: key, row: undefined }],
            commands: members.map((member) => ({
              actor: 0,
              member,
              args: encode(member === "put" ? [key] : []),
              trace: undefined,
            })),
            room: ROOM,
            kind: "command",
          },
          resolve,
        ),
      )
    await outcome("before", "put")
    const all = await Promise.all(["a", "b", "c"].map((key) => outcome(key, "put", "put", "take")))
    expect(all.map(({ outcomes }) => decodeOutcomes(outcomes, 3)[2])).toEqual(
      ["a", "b", "c"].map((value) => ({ _tag: "Returned", value })),
    )
  })

  it("is postponed once the batch's outcomes reach the size limit", async () => {
    const { executor } = stage()
    const actors = ["a", "b"].map((key) => ({ type: "Shelf", key, id: key, row: undefined }))
    const commands = [
      { actor: 0, member: "put", args: encode(["apple"]), trace: undefined },
      { actor: 0, member: "take", args: encode([]), trace: undefined },
      { actor: 0, member: "put", args: encode(["pear"]), trace: undefined },
      { actor: 1, member: "spoil", args: encode([]), trace: undefined },
    ]
    const run = (room: number) =>
      new Promise<ExecutionResult>((resolve) =>
        executor.run(
          { token: 1, client: "crqhmv_1", session: 1, number: 0, actors, commands, room, kind: "command" },
          resolve,
        ),
      )
    const postponed = { _tag: "Refused", reason: "Postponed" }
    const [returned, ...others] = decodeOutcomes((await run(1)).outcomes, 4)
    expect(returned).toMatchObject({ _tag: "Returned" })
    expect(others).toMatchObject([postponed, postponed, postponed])
    expect(decodeOutcomes((await run(0)).outcomes, 4)).toMatchObject([1, 2, 3, 4].map(() => postponed))
  })

  it("completes synchronously if the method is synchronous", () => {
    const { executor } = stage()
    let isDone = false
    const actors = [{ type: "Shelf", key: "a", id: "Shelf a", row: undefined }]
    const commands = [{ actor: 0, member: "take", args: encode([]), trace: undefined }]
    executor.run(
      { token: 1, client: "crqhmv_1", session: 1, number: 0, actors, commands, room: ROOM, kind: "command" },
      () => (isDone = true),
    )
    expect(isDone).toBe(true)
  })
})

describe("an executor with a CRDT adapter", () => {
  /** A stub adapter: the state is a list, and a change is the appended items. */
  const state = {
    checkFields: () => undefined,
    savepoint: () => expect.fail("the class does not roll back"),
    activate: (_: unknown, row: Uint8Array | undefined) => {
      const items = row === undefined ? [] : (decode(Buffer.from(row)) as Array<string>) // rows hold string lists
      return Object.assign(new Shelf(), { items, junk: items.length })
    },
    changesOf: (actor: object) => {
      const { items, junk } = actor as Shelf // `activate` returns a Shelf
      if (typeof junk !== "number") return new Unsupported("state.junk", "no data")
      return items.length === junk ? undefined : encode(items.slice(junk))
    },
  }
  const stored = { type: "Shelf", key: "a", id: "Shelf a", row: encode(["book"]) }
  const run = (
    member: string,
    args: ReadonlyArray<unknown>,
    kind: ExecutionRequest["kind"] = "command",
    actor = stored,
  ) => {
    const executor = new Executor({
      definitions: defineActors([Shelf]),
      clock: () => 5,
      random: () => 0.5,
      uuid: () => "uuid",
      onUncaught: () => undefined,
      state,
    })
    const actors = [actor]
    const commands = [{ actor: 0, member, args: encode(args), trace: undefined }]
    const of = { token: 1, client: "crqhmv_1", session: 1, number: 1, room: ROOM, kind }
    return new Promise<ExecutionResult>((resolve) => executor.run({ ...of, actors, commands }, resolve))
  }

  it("returns a command's operations instead of the resulting state", async () => {
    expect((await run("put", ["lamp"])).rows).toEqual([encode(["lamp"])])
    expect((await run("count", [], "query")).rows).toEqual([undefined])
  })

  it("does not read the row of a decoded actor, because that would encode all its state", async () => {
    const decoded = {
      ...stored,
      decoded: stored.row,
      get row(): never {
        throw new Error("the row was read")
      },
    }
    expect((await run("put", ["lamp"], "command", decoded)).rows).toEqual([encode(["lamp"])])
  })

  it("discards non-serializable state and changes made by queries", async () => {
    const [spoilt, greedy] = [await run("spoil", []), await run("greedy", [], "query")]
    expect([spoilt.rows, greedy.rows]).toEqual([[undefined], [undefined]])
    const outcomes = [spoilt, greedy].flatMap((executed) => decodeOutcomes(executed.outcomes, 1))
    expect(outcomes).toMatchObject([{ reason: "StateUnsupported" }, { reason: "QueryChangedState" }])
  })
})

describe("a method's first stack overflow costs only its own call", () => {
  const OVERFLOW = { code: "RangeError" }

  /** Runs the calls on one actor, and returns their outcomes, and the number of items that are stored afterwards. */
  async function runBatch(members: ReadonlyArray<string>) {
    const { executor } = stage()
    const run = (names: ReadonlyArray<string>, row?: Uint8Array) => {
      const commands = names.map((member) => {
        return {
          actor: 0,
          member,
          args: encode(["add", "put"].includes(member) ? ["x"] : []),
          trace: undefined,
        }
      })
      const actors = [{ type: "Shelf", key: "a", id: "a", row }]
      const batch = {
        token: 1,
        client: "crqhmv_1",
        session: 1,
        number: 1,
        room: ROOM,
        kind: "command",
      } as const
      return new Promise<ExecutionResult>((resolve) => executor.run({ ...batch, actors, commands }, resolve))
    }
    const { outcomes, rows } = await run(members)
    const stored = await run(["count"], rows[0])
    return [...decodeOutcomes(outcomes, members.length), ...decodeOutcomes(stored.outcomes, 1)]
  }

  it("after synchronous commands, which run again", async () => {
    const values = [
      { code: "Empty" },
      { value: 1 },
      { reason: "UnknownMethod" },
      OVERFLOW,
      { value: 2 },
      OVERFLOW,
    ]
    const members = ["take", "add", "missing", "pile", "add", "pile"]
    expect(await runBatch(members)).toMatchObject([...values, { value: 2 }])
  })

  it("after an asynchronous command, which does not", async () => {
    puts = 0
    expect(await runBatch(["put", "add", "pile"])).toMatchObject([
      { _tag: "Returned" },
      { value: 2 },
      OVERFLOW,
      { value: 2 },
    ])
    expect(puts).toBe(1)
  })
})
