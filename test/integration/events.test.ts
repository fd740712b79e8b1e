import { Effect, Stream } from "effect"
import {
  type ActorContext,
  type Client,
  Command,
  connect,
  type EventOf,
  Forbidden,
  InvalidArgument,
  lastWriteWins,
  multiMaster,
  Replicated,
  stateMachine,
} from "lockstep"
import { develop, type Development } from "lockstep/develop"
import { Lockstep } from "lockstep/effect"
import { afterAll, beforeAll, expect, expectTypeOf, it } from "vitest"
import { walletIn } from "../conformance/wallet.ts"
import { type DiaryEvent, diaryIn, linesOf, take } from "./diary.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const Diary = diaryIn(mode)

let dev: Development
let client: Client
beforeAll(async () => {
  dev = await develop([Diary], { partitions: 2, onEvent: () => undefined })
  client = await connect({ servers: dev.servers, callerName: "shop", limits: { deadlineMs: 60_000 } })
}, 60_000)
afterAll(async () => {
  await client.close()
  await dev.close()
})

const applied = (): number => (dev.hosts[0]?.status ?? []).reduce((sum, one) => sum + one.applied, 0)

it("delivers the events of later calls, none of an undone command, and resumes from a cursor", async () => {
  await client.actor(Diary, "a").write(["before"])
  await using events = client.events(Diary)
  await events.started
  await expect(client.actor(Diary, "a").write(["undone", ""])).rejects.toThrow()
  for (const key of ["a", "b", "c", "d"]) await client.actor(Diary, key).write([`${key}1`, `${key}2`])
  const received = await take(events, 8)
  expect(linesOf(received).toSorted()).toEqual(["a1", "a2", "b1", "b2", "c1", "c2", "d1", "d2"])
  expect(received.find(({ key }) => key === "c")).toStrictEqual({
    key: "c",
    event: { type: "wrote", line: "c1" },
    cursor: expect.any(String) as string,
  })
  await dev.settled()
  const entries = applied()
  await using resumed = client.events(Diary, { after: received[2]?.cursor })
  expect(linesOf(await take(resumed, 5)).toSorted()).toEqual(linesOf(received.slice(3)).toSorted())
  await using one = client.events(Diary, { after: "oldest", key: "a" })
  expect(linesOf(await take(one, 3))).toEqual(["before", "a1", "a2"])
  expect(applied()).toBe(entries)
})

it("lets a subscriber call back into the emitting actor, and neither waits for the other", async () => {
  const [events, echo] = [client.events(Diary, { key: "echo" }), client.actor(Diary, "echo")]
  await events.started
  expect(await echo.write(["call"])).toBe(1) // the subscriber has not begun to read
  const counts: Array<number> = []
  for await (const { key } of events) {
    counts.push(await client.actor(Diary, key).write(["again"]))
    if (counts.length === 3) break
  }
  expect(counts).toEqual([2, 3, 4])
  expect(await take(events, 1)).toEqual([])
})

it("ends a waiting loop without an error when its signal aborts, and when its client closes", async () => {
  const own = await connect({ servers: dev.servers, callerName: "shop" })
  const controller = new AbortController()
  const [aborted, closed] = [own.events(Diary, { signal: controller.signal }), own.events(Diary)]
  const loops = [take(aborted, 1), take(closed, 1)]
  await Promise.all([aborted.started, closed.started])
  controller.abort()
  expect(await loops[0]).toEqual([])
  await own.close()
  expect(await loops[1]).toEqual([])
  expect(await take(own.events(Diary), 1)).toEqual([])
  await expect(own.events(Diary).started).rejects.toThrow("has not started: it was ended first")
})

it("refuses a caller that may not call every query", async () => {
  await using other = await connect({ servers: dev.servers, callerName: "office" })
  const refused = take(other.events(Diary, { after: "oldest" }), 1)
  await expect(refused).rejects.toThrow(Forbidden)
  await expect(refused).rejects.toThrow(/Diary\/count: caller "office" is not in/)
})

it("refuses a class without messaging, an invalid key and an invalid cursor at once", () => {
  expect(() => client.events(walletIn(mode))).toThrow("Add `messaging: true`")
  @Replicated({ name: "Cart", version: 1, mode: multiMaster({ conflicts: lastWriteWins() }) })
  class Cart {
    @Command()
    touch(): void {}
  }
  expect(() => client.events(Cart)).toThrow("its commands have no single order")
  expect(() => client.events(Diary, { key: "" })).toThrow(InvalidArgument)
  expect(() => client.events(Diary, { after: "latest" })).toThrow('must be "oldest", undefined, or')
  expect(() => client.events(Diary, { after: null as never })).toThrow("got null")
})

it("gives Effect a stream with typed errors, which an interruption ends", async () => {
  const program = Effect.gen(function* () {
    const { actor, events, subscribe } = yield* Lockstep
    const live = yield* subscribe(Diary, { key: "effect" })
    yield* actor(Diary, "effect").write(["one", "two"])
    const [first] = yield* Stream.runCollect(Stream.take(live, 1))
    const rest = yield* Stream.runCollect(
      Stream.take(events(Diary, { after: first?.cursor, key: "effect" }), 1),
    )
    const idle = yield* Effect.timeoutOption(Stream.runDrain(events(Diary)), 20)
    const refused = yield* Effect.flip(Stream.runDrain(events(Diary, { after: "nonsense" })))
    return [linesOf(rest), idle._tag, refused._tag]
  })
  const layer = Lockstep.layer({ servers: dev.servers, callerName: "shop" })
  const result = await Effect.runPromise(program.pipe(Effect.scoped, Effect.provide(layer)))
  expect(result).toEqual([["two"], "None", "InvalidArgument"])
})

it("gives Effect a stream of keys with typed errors", async () => {
  await client.actor(Diary, "listed").write([])
  const listing = Effect.flatMap(Lockstep, ({ keys }) => Stream.runCollect(keys(Diary)))
  const as = (callerName: string) =>
    Effect.provide(listing, Lockstep.layer({ servers: dev.servers, callerName }))
  expect(await Effect.runPromise(as("shop"))).toContain("listed")
  expect(await Effect.runPromise(Effect.flip(as("office")))).toBeInstanceOf(Forbidden)
})

it("infers the type of the events from the methods' contexts", () => {
  interface Several {
    name: string
    plain(value: unknown, context: ActorContext): void
    one(value: unknown, context: ActorContext<{ a: 1 }>): void
    other(note?: string, context?: ActorContext<"b">): Promise<void>
  }
  expectTypeOf<EventOf<InstanceType<typeof Diary>>>().toEqualTypeOf<DiaryEvent>()
  expectTypeOf<EventOf<Several>>().toEqualTypeOf<{ a: 1 } | "b">()
  expectTypeOf<EventOf<Pick<Several, "name" | "plain">>>().toBeUnknown()
})
