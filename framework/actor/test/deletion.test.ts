import {
  type ActorContext,
  actorRowId,
  Command,
  defineActors,
  type Determinism,
  Executor,
  isDeletedRow,
  isTombstone,
  type KeyPage,
  keyListingDenialReason,
  keyPageAt,
  KEYS_METHOD,
  Query,
  Replicated,
  TombstoneIndex,
} from "@lockstep/actor"
import { ActorError, bucketOf, decodeOutcomes, encode, type Outcome } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../core/test/runs.ts"
import { tombstoneOf } from "../src/deletion.ts"
import { EncodedActor, FrozenActor } from "../src/row.ts"
import { mode, returned, Stage, START_MS } from "./stage.ts"

const DAY_MS = 24 * 3_600_000

function notesWith(onError: "keep" | "rollback") {
  @Replicated({ name: "Notes", version: 1, mode, onError })
  class Notes {
    texts: Array<string> = []

    @Command()
    add(text: string): number {
      if (text === "") throw new ActorError("Empty")
      return this.texts.push(text)
    }

    @Command()
    close(then: string, context: ActorContext): number {
      context.delete()
      if (then === "throw") throw new ActorError("Regret")
      return this.texts.length
    }

    @Query()
    all(): Array<string> {
      return this.texts
    }
  }
  return Notes
}

const [Notes, Atomic] = [notesWith("keep"), notesWith("rollback")]
const keyed = (key: string, ...args: ReadonlyArray<unknown>): Buffer => encode({ args, key })

describe.each<Determinism>(["guarded", "checked"])("an actor in a %s table", (determinism) => {
  it("is gone after the command that deletes it, and only a command creates it anew", () => {
    const [stage, empty] = [new Stage(determinism, Notes), new Stage(determinism, Notes)]
    stage.noteChanges()
    stage.call(Notes, "add", "one")
    expect(stage.call(Notes, "close", "")).toEqual(returned(1))
    expect(stage.call(Notes, "all")).toEqual(returned([]))
    expect([stage.actors.size, stage.digest]).toEqual([0, empty.digest])
    expect(stage.takeChanges(1).map(({ bytes }) => isDeletedRow(bytes))).toEqual([true])
    expect(stage.actors.resident).toBe(0)
    expect(stage.call(Notes, "add", "two")).toEqual(returned(1))
    expect(stage.actors.size).toBe(1)
  })

  it("shares the fate of its state when the deleting command throws", () => {
    const after = [Notes, Atomic].map((actorClass) => {
      const stage = new Stage(determinism, actorClass)
      stage.call(actorClass, "add", "one")
      stage.call(actorClass, "close", "throw")
      return stage.call(actorClass, "all")
    })
    expect(after).toEqual([returned([]), returned(["one"])])
  })

  it("does not get its earlier life back from a rollback", () => {
    const stage = new Stage(determinism, Atomic)
    stage.noteChanges()
    for (const [member, text] of [
      ["add", "old"],
      ["close", ""],
      ["add", "new"],
      ["add", ""],
    ] as const)
      stage.call(Atomic, member, text)
    expect(stage.call(Atomic, "all")).toEqual(returned(["new"]))
  })

  it("keeps its idempotency keys until they expire, and then leaves nothing", () => {
    const [stage, empty] = [new Stage(determinism, Atomic), new Stage(determinism, Atomic)]
    stage.call(Atomic, "add", "one")
    expect(stage.send(Atomic, "alice", "add", keyed("k", "two"))).toEqual(returned(2))
    stage.call(Atomic, "close", "")
    stage.send(Atomic, "alice", "add", keyed("failing", ""))
    stage.pass(DAY_MS - 1000)
    expect(stage.send(Atomic, "alice", "add", keyed("k", "two"))).toEqual(returned(2))
    expect([stage.actors.size, keysIn(stage)]).toEqual([0, []])
    expect(stage.digest).not.toBe(empty.digest)
    stage.pass(62_000)
    stage.callKey(Atomic, "bob", "all")
    expect([stage.actors.resident, stage.digest]).toEqual([0, empty.digest])
  })

  it("passes its idempotency keys to the next actor with its key, which outlives them", () => {
    const stage = new Stage(determinism, Notes)
    stage.send(Notes, "alice", "close", keyed("k", ""))
    stage.call(Notes, "add", "new")
    expect(stage.send(Notes, "alice", "close", keyed("k", ""))).toEqual(returned(0))
    stage.pass(2 * DAY_MS)
    expect(stage.call(Notes, "all")).toEqual(returned(["new"]))
  })
})

describe("many tombstones that expire together", () => {
  const COUNT = 300
  const buried = (order: "forward" | "reverse", semantics?: number): Stage => {
    const stage = new Stage("guarded", Notes)
    stage.semantics = semantics
    const keys = Array.from({ length: COUNT }, (_, i) => `é ${i}`)
    for (const key of order === "forward" ? keys : keys.toReversed())
      stage.actors.restore({ type: "Notes", key, bytes: tombstoneOf(START_MS + 60_000, new Uint8Array()) })
    stage.pass(DAY_MS)
    return stage
  }

  it("go a few at a time, and the same ones at each replica", () => {
    const [one, other] = [buried("forward"), buried("reverse")]
    for (const left of [COUNT - 128, COUNT - 256, 0]) {
      for (const stage of [one, other]) stage.call(Notes, "all")
      expect([one.actors.resident, one.digest]).toEqual([left, other.digest])
    }
  })

  it("go at once under the rules of 0.3.0", () => {
    const stage = buried("forward", 5)
    stage.call(Notes, "all")
    expect(stage.actors.resident).toBe(0)
  })
})

describe("a tombstone", () => {
  it("leaves memory once it is stored, although the cache has room, and still answers", () => {
    const [stage, disk] = [new Stage("guarded", Notes), new Map<string, Uint8Array>()]
    const rowSource = { read: (_: string, key: string) => disk.get(key), rows: () => [] }
    stage.noteChanges({ rowSource, bytesMax: 1e9 })
    stage.callKey(Notes, "bob", "add", "kept")
    stage.call(Notes, "add", "one")
    stage.send(Notes, "alice", "close", keyed("k", ""))
    for (const { key, bytes } of stage.takeChanges(1)) disk.set(key, bytes)
    stage.actors.evictCheckpointed(1)
    expect(stage.actors.resident).toBe(1)
    expect(stage.send(Notes, "alice", "close", keyed("k", ""))).toEqual(returned(1))
  })

  it("is indexed like in a map, also beside others in its bucket", async () => {
    const all = Array.from({ length: 20_000 }, (_, i) => actorRowId("N", `ÿ${i}`))
    const ids = all.filter((id) => bucketOf(id) < 3)
    const updates = fc.array(fc.tuple(fc.constantFrom(...ids), fc.option(fc.nat(9))), {
      maxLength: 80,
      size: "max",
    })
    const law = fc.property(updates, (given) => {
      const [index, model] = [new TombstoneIndex(), new Map<string, number>()]
      for (const [step, [id, atMs]] of given.entries()) {
        index.update(id, atMs === null ? undefined : tombstoneOf(atMs, new Uint8Array()))
        if (atMs === null) model.delete(id)
        else model.set(id, atMs)
        const expired = [...model.keys()].filter((one) => model.get(one)! <= step % 10)
        expect(index.expired(step % 10).toSorted()).toEqual(expired.toSorted())
      }
      expect([index.size, new Set(index.ids())]).toEqual([model.size, new Set(model.keys())])
      expect(ids.filter((id) => index.has(id))).toEqual(ids.filter((id) => model.has(id)))
    })
    await fc.assert(law, { numRuns: runs(100) })
  })
})

describe("the executor", () => {
  const definitions = defineActors([Atomic])
  const executor = new Executor({
    definitions,
    clock: () => START_MS,
    random: () => 0,
    uuid: () => "",
    onUncaught() {},
  })
  function run(
    row: Uint8Array | undefined,
    ...calls: ReadonlyArray<readonly [member: string, args: Buffer]>
  ) {
    let result: { outcomes: ReadonlyArray<Outcome>; row: Uint8Array | undefined } = { outcomes: [], row }
    const actors = [{ type: "Notes", key: "a", id: "a", row }]
    const commands = calls.map(([member, args]) => ({ actor: 0, member, args, trace: undefined }))
    executor.run(
      { token: 0, client: "crqhmv_1", session: 1, number: 0, room: 1024, kind: "command", actors, commands },
      ({ outcomes, rows }) => (result = { outcomes: decodeOutcomes(outcomes, calls.length), row: rows[0] }),
    )
    return result
  }
  const [add, close, all] = [
    ["add", encode(["x"])],
    ["close", encode([""])],
    ["all", encode([])],
  ] as const

  it("reports a deleted row, and gives later commands of the batch a fresh actor", () => {
    const { row } = run(undefined, add, add)
    expect(run(row, close, all)).toEqual({ outcomes: [returned(2), returned([])], row: new Uint8Array() })
    const anew = run(row, close, ["add", encode([""])], add)
    expect(run(anew.row, all).outcomes).toEqual([returned(["x"])])
    expect(run(row, ["close", encode(["throw"])], all).outcomes[1]).toEqual(returned(["x", "x"]))
    expect(run(undefined, add, close).row).toBeUndefined()
  })

  it("leaves a tombstone for idempotency keys, which neither a query nor a repetition revives", () => {
    const { row = new Uint8Array() } = run(undefined, ["add", keyed("k", "x")], close)
    expect(isTombstone(row)).toBe(true)
    expect(run(row, ["add", keyed("k", "x")], all)).toEqual({
      outcomes: [returned(1), returned([])],
      row: undefined,
    })
    expect(run(run(row, add).row, ["add", keyed("k", "x")], all).outcomes).toEqual([
      returned(1),
      returned(["x"]),
    ])
  })

  it("writes tombstones in a pinned format, which earlier releases read as a frozen actor", () => {
    const { row = new Uint8Array() } = run(undefined, ["close", keyed("k", "")])
    expect(Buffer.from(row).toString("hex")).toMatchInlineSnapshot(
      `"000114746865206163746f722069732064656c65746564c0c0b1a8bd31016b10396266386464663235306131626537340300040080d095ffbc31"`,
    )
    const { actor } = new EncodedActor(row).activate(definitions.get("Notes")!, { runs: 1 })
    expect(actor).toEqual(new FrozenActor("the actor is deleted", { row }))
  })
})

describe("a page of keys", () => {
  it("is bounded, even within one bucket, and continues after a key that has gone", () => {
    const keys = Array.from({ length: 2500 }, (_, i) => `${i}`)
    const first = keyPageAt("", (bucket) => (bucket === 7 ? [...keys, ...keys] : []))
    expect(first?.keys).toHaveLength(1000)
    const rest = keys.filter((key) => !first?.keys.includes(key))
    expect(keyPageAt(first?.next ?? "", (bucket) => (bucket === 7 ? rest : []))?.keys).toEqual(
      rest.toSorted().slice(0, 1000),
    )
    expect(keyPageAt("", () => keys.map((key) => key.padEnd(256, "€")))?.keys).toHaveLength(256)
  })

  it("holds any key once, in the order of the checkpoint's buckets", () => {
    const stage = new Stage("guarded", Notes)
    const keys = ["*", "a:b", "line\nbreak", "nul\0", "🙂", ...Array.from({ length: 40 }, (_, i) => `k${i}`)]
    for (const key of keys) stage.callKey(Notes, key, "add", "x")
    const bucket = (key: string): number => bucketOf(actorRowId("Notes", key))
    expect(keysIn(stage)).toEqual(keys.toSorted().toSorted((a, b) => bucket(a) - bucket(b)))
  })

  it.each([["x"], ["4096:"], [1], []])("is refused for the cursor %j", (...args) => {
    expect(new Stage("guarded", Notes).call(Notes, KEYS_METHOD.name, ...args)).toMatchObject({
      reason: "InvalidArgument",
    })
  })

  it("is only for a caller that may call every query, and at least one method", () => {
    @Replicated({ name: "Vault", version: 1, mode })
    class Vault {
      @Command({ allow: ["office"] })
      reset(): void {}
      @Query({ allow: ["shop"] })
      read(): void {}
    }
    @Replicated({ name: "Sink", version: 1, mode })
    class Sink {
      @Command({ allow: ["office"] })
      put(): void {}
    }
    const allowed = [...defineActors([Vault, Sink]).values()].map((definition) =>
      ["shop", "office"].filter((name) => !keyListingDenialReason(definition, `${name}--c_1`, "named")),
    )
    expect(allowed).toEqual([["shop"], ["office"]])
    const stage = new Stage("guarded", Vault)
    stage.client = "c_1"
    expect(stage.call(Vault, KEYS_METHOD.name, "")).toMatchObject({ reason: "Forbidden" })
  })
})

function keysIn(stage: Stage): ReadonlyArray<string> {
  const keys: Array<string> = []
  for (let cursor: string | null = ""; cursor !== null;) {
    const { value } = stage.call(Notes, KEYS_METHOD.name, cursor) as unknown as { value: KeyPage }
    keys.push(...value.keys)
    cursor = value.next
  }
  return keys
}
