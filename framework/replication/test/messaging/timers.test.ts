import { describe, expect, it } from "vitest"
import { Brief, type Step } from "./agent.ts"
import { R0, World } from "./world.ts"

const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000]

const ring = (options: NonNullable<Extract<Step, { send: unknown }>["options"]>, note = "ring"): Step => ({
  send: [{ note }],
  options,
})

/** Stops every replica for this long. */
function outage(world: World, ms: number): void {
  for (const name of world.near.names) world.near.stop(name)
  world.advance(ms, ms)
  world.near.restartAll()
  world.advance(SECOND)
}

describe("a timer", () => {
  it("fires in an idle log at its due time, by one tick", () => {
    const world = new World()
    const { near } = world
    const startMs = near.nowMs
    near.do("a", ring({ after: "10 seconds" }))
    world.advance(9.5 * SECOND)
    const ticks = near.writersOf("Tick").length
    expect(near.outbox.timers.size).toBe(1)
    world.advance(MINUTE)
    expect(near.writersOf("Tick").length - ticks).toBe(1)
    expect(near.stateOf("a").notes).toMatchObject([{ atMs: startMs + 10 * SECOND, caller: "near:Agent:a" }])
  })

  it("fires once on return if the group was down when it was due, six months later", () => {
    const world = new World()
    world.near.do("a", ring({ after: "26 weeks" }))
    outage(world, 200 * DAY)
    expect(world.near.outbox.timers.size).toBe(0)
    expect(world.near.texts("a")).toEqual(["ring"])
  })

  it("fires on time if its delay exceeds 2^31 ms", () => {
    const world = new World()
    world.near.do("a", ring({ after: 2 ** 31 + SECOND }))
    world.advance(2 ** 31, DAY)
    expect(world.near.texts("a")).toEqual([])
    world.advance(SECOND)
    expect(world.near.outbox.timers.size).toBe(0)
    expect(world.near.texts("a")).toEqual(["ring"])
  })

  it("fires at the next entry if its due time has already passed, before that entry's commands", () => {
    const { near } = new World()
    near.log.late = [] // holds the ticks back
    near.do("a", ring({ at: new Date(0) }))
    expect(near.outbox.timers.size).toBe(1)
    near.do("a", { note: "command" })
    expect(near.texts("a")).toEqual(["ring", "command"])
  })

  it("fires in the order of due times, then of creation", () => {
    const world = new World()
    world.near.do(
      "a",
      ring({ after: 3000 }, "third"),
      ring({ after: 2000 }, "first"),
      ring({ after: 2000 }, "second"),
    )
    outage(world, MINUTE)
    expect(world.near.texts("a")).toEqual(["first", "second", "third"])
  })

  it("is replaced by a later one of the same name, and leaves nothing when it is cancelled", () => {
    const world = new World()
    const { near } = world
    for (const key of ["a", "b"])
      for (const note of ["1", "2", "3"]) near.do(key, ring({ after: "1s", name: "x" }, note))
    expect(near.outbox.timers.size).toBe(2)
    near.do("a", { cancel: "x" })
    world.advance(MINUTE)
    expect([near.texts("a"), near.texts("b"), near.outbox.timers.size]).toEqual([[], ["3"], 0])
  })

  it("can be cancelled by its own handler, without an error or an event", () => {
    const world = new World()
    const { near } = world
    near.do("a", { send: [{ cancel: "x" }, { note: "done" }], options: { after: "1s", name: "x" } })
    world.advance(2 * SECOND)
    expect([near.texts("a"), near.events, near.outbox.deadLetterCount]).toEqual([["done"], [], 0])
  })

  it("does not fire if an earlier timer of the same entry cancels it", () => {
    const world = new World()
    const cancel = { send: [{ cancel: "x" }], options: { after: "1s" } } as const
    world.near.do("a", cancel, ring({ after: "1s", name: "x" }))
    world.advance(MINUTE)
    expect(world.near.stateOf("a")).toEqual({ notes: [], runs: 2 })
  })

  it("does not return after ten actors have cancelled theirs and everything has restarted", () => {
    const world = new World()
    const { near } = world
    const keys = Array.from({ length: 10 }, (_, i) => `k${i}`)
    for (const key of keys) near.do(key, ring({ every: "1 minute", name: "x" }))
    for (const key of keys) near.client.issue("run", key, [{ cancel: "x" }])
    world.run()
    outage(world, HOUR)
    expect([near.outbox.timers.size, keys.flatMap((key) => near.texts(key))]).toEqual([0, []])
  })

  it("runs with the same arguments when the replica that ticks first is gone", () => {
    const world = new World()
    world.near.do("a", { send: [{ note: "the argument" }], far: true, options: { after: "5s" } })
    world.near.stop(R0)
    world.advance(6 * SECOND)
    expect(world.far.texts("a")).toEqual(["the argument"])
  })

  it("goes with its actor, and does not bring the actor back", () => {
    const world = new World()
    const { near } = world
    near.do("a", ring({ after: "1s" }), ring({ every: "1s", name: "x" }), { note: "before" })
    near.do("a", { delete: true }, { send: [{ note: "goodbye" }], to: "b" })
    expect(near.outbox.timers.size).toBe(0)
    world.advance(MINUTE)
    expect([near.stateOf("a"), near.texts("b")]).toEqual([{ notes: [], runs: 0 }, ["goodbye"]])
  })

  it("can set itself again for ever, beyond the hop limit", () => {
    const world = new World()
    world.near.limit({ hops: 5 })
    world.near.do("a", { again: [{ after: "10s" }] })
    world.advance(1000 * SECOND, 10 * SECOND)
    expect([world.near.stateOf("a").runs, world.near.outbox.deadLetterCount]).toEqual([101, 0])
  })

  it("that sets itself for fixed times catches up after an outage, beyond the hop limit", () => {
    const world = new World()
    world.near.limit({ hops: 5 })
    const fromMs = world.near.nowMs
    world.near.do("a", { fromMs, periodMs: SECOND })
    outage(world, MINUTE)
    world.advance(20 * SECOND, 700)
    const runs = 1 + Math.floor((world.near.nowMs - fromMs) / SECOND)
    expect([world.near.stateOf("a").runs, world.near.outbox.deadLetterCount]).toEqual([runs, 0])
  })

  it("that crawls through a past from before its first setting is a loop, and ends in a dead letter", () => {
    const world = new World()
    world.near.limit({ hops: 5 })
    world.near.do("a", { fromMs: 0, periodMs: SECOND })
    expect([...world.near.outbox.deadLetters()]).toMatchObject([{ code: "TooManyHops" }])
  })
})

describe("a recurring timer", () => {
  it("fires on return if a period fell into an outage, and then keeps its rhythm", () => {
    const world = new World()
    const startMs = world.near.nowMs
    world.near.do("a", ring({ every: "1 hour", name: "x" }))
    outage(world, 70 * MINUTE)
    world.advance(HOUR, SECOND * 59)
    const minutes = world.near.stateOf("a").notes.map(({ atMs }) => Math.floor((atMs - startMs) / MINUTE))
    expect(minutes).toEqual([70, 120])
  })

  it("fires once when the log's clock leaps an hour, and tells its handler of the missed periods", () => {
    const world = new World()
    world.near.do("a", ring({ every: "5s", name: "x" }))
    world.near.log.aheadMs = HOUR
    world.near.do("b")
    world.advance(5 * SECOND)
    expect(world.near.stateOf("a").notes.map(({ missed }) => missed)).toEqual([719, 0])
  })

  it("has a new id for each firing", () => {
    const world = new World()
    world.near.do("a", ring({ every: "1s", name: "x" }))
    world.advance(5 * SECOND)
    expect(new Set(world.near.stateOf("a").notes.map(({ id }) => id)).size).toBe(5)
  })

  it("never fires again after its handler has cancelled it", () => {
    const world = new World()
    world.near.do("a", { send: [{ note: "once" }, { cancel: "x" }], options: { every: "1s", name: "x" } })
    world.advance(MINUTE)
    expect([world.near.texts("a"), world.near.outbox.timers.size]).toEqual([["once"], 0])
  })

  it("goes on through a rolling restart, like nineteen others, though nobody calls", () => {
    const world = new World()
    const { near } = world
    const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
    for (const key of keys) near.do(key, ring({ every: "2s", name: "x" }))
    for (const name of near.names) {
      near.stop(name)
      world.advance(5 * SECOND)
      near.start(name)
      world.advance(5 * SECOND)
    }
    expect(near.digests.size).toBe(1)
    expect(new Set(keys.map((key) => near.texts(key).length))).toEqual(new Set([15]))
  })
})

describe("many timers", () => {
  it("fire in portions after a restart, and callers are answered in between", () => {
    const world = new World()
    const { near } = world
    near.do("a", { spread: 3500, at: near.nowMs + MINUTE })
    near.log.late = []
    outage(world, HOUR)
    const left = [1, 2, 3, 4].map(() => (near.stateOf("a"), near.outbox.timers.size))
    expect(left).toEqual([2500, 1500, 500, 0])
  })

  it("cause at most one outstanding tick per voter while the replicas lag", () => {
    const world = new World()
    const { near } = world
    near.do("a", ring({ after: "1s" }))
    world.advance(SECOND / 2)
    const before = near.writersOf("Tick").length
    // The replicas read one entry of a long backlog for each of their ticks.
    for (let i = 0; i < 200; i++) near.put(Buffer.of(0), "client.other")
    for (let i = 0; i < 200; i++) {
      near.nowMs += SECOND / 2
      for (const node of near.nodes.values()) {
        node.read(1)
        node.step({ _tag: "Tick" })
      }
    }
    expect(near.writersOf("Tick").slice(before).toSorted()).toEqual([
      "replica.r0",
      "replica.r1",
      "replica.r2",
    ])
  })

  it("end in a dead letter if a handler keeps setting one in the past", () => {
    const world = new World()
    world.near.limit({ hops: 50 })
    world.near.do("a", { again: [{ at: 0 }] })
    expect(world.near.stateOf("a").runs).toBe(51)
    expect([...world.near.outbox.deadLetters()]).toMatchObject([{ code: "TooManyHops" }])
  })
})

describe("a replica's own clock", () => {
  it.each([DAY, -DAY])("does not matter if it is off by %d ms after a restart", (aheadMs) => {
    const world = new World()
    const { near } = world
    const startMs = near.nowMs
    near.do("a", ring({ after: "1 minute" }))
    world.advance(10 * SECOND)
    for (const node of near.nodes.values()) node.clockAheadMs = aheadMs
    near.restartAll()
    world.advance(2 * MINUTE)
    expect(near.writersOf("Tick").length).toBeLessThan(10)
    expect(near.stateOf("a").notes).toMatchObject([{ atMs: startMs + MINUTE }])
  })

  it("causes few ticks while the log's clock stands still, because it was set back", () => {
    const world = new World()
    const { near } = world
    near.do("a", ring({ after: 5 }))
    near.log.aheadMs = -HOUR
    world.advance(10 * MINUTE)
    expect(near.outbox.timers.size).toBe(1)
    expect(near.writersOf("Tick").length).toBeLessThan(200)
  })
})

describe("expiresAfter", () => {
  it("deletes an actor that has had no command for that long, whatever queries it has had", () => {
    const world = new World(Brief)
    const { near } = world
    near.do("a", { note: "one" })
    world.advance(50 * SECOND)
    near.do("a", { note: "two" })
    world.advance(50 * SECOND)
    expect(near.texts("a")).toEqual(["one", "two"])
    world.advance(10 * SECOND)
    expect([near.outbox.timers.size, near.replica(R0).status.actors]).toEqual([0, 0])
    expect(near.texts("a")).toEqual([])
  })
})
