import { type ActorContext, Command, Replicated } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { Agent, Brief, type Step } from "../../messaging/agent.ts"
import { Counter } from "../../counter.ts"
import { LinkedGroups, SEMI_SYNCHRONOUS, SYNCHRONOUS } from "./linked-groups.ts"

const note = (text: string): ReadonlyArray<Step> => [{ note: text }]
const batchesIn = (packets: LinkedGroups["near"]["published"]): number =>
  packets.reduce((sum, packet) => sum + (packet?._tag === "Copies" ? packet.batches.length : 0), 0)

@Replicated({ name: "Emitter", version: 1, mode: SYNCHRONOUS, group: "near", messaging: true })
class Emitter {
  @Command()
  shout(context: ActorContext): void {
    context.emit("hello")
  }
}

describe("messages at a primary", () => {
  it.each([false, true])("execute once and in order, here and in a linked group (async: %s)", (isAsync) => {
    const world = new LinkedGroups({ isAsync })
    const { near, far } = world
    const texts = Array.from({ length: isAsync ? 20 : 300 }, (_, i) => `${i}`)
    near.do(
      "a",
      ...texts.flatMap((text) => [{ send: note(text), to: "b" }, { send: note(text), far: true } as const]),
    )
    world.advance(1500)
    expect([near.texts("b"), far.texts("a")]).toEqual([texts, texts])
    expect(far.notes("a")[0]?.caller).toBe("near:Agent:a")
    expect([near.outboxOf().backlog.bytes, near.digests.size, far.digests.size]).toEqual([0, 1, 1])
    expect(near.names.map((name) => near.replica(name).status)).toMatchObject(
      near.names.map(() => ({ actors: 2, malformed: 0 })),
    )
  })

  it("wait in order while their handler is in quarantine, from any group and as timers", () => {
    const world = new LinkedGroups()
    const { near, far } = world
    far.quarantine.strike({ type: "Far", key: "a", member: "run" }, far.nowMs)
    near.do(
      "a",
      { send: note("1"), far: true },
      { send: note("other"), far: true, to: "b" },
      { send: note("2"), far: true },
    )
    far.do("c", { send: note("timer"), far: true, options: { after: 500 }, to: "a" })
    world.advance(1500)
    expect([far.texts("a"), far.texts("b")]).toEqual([[], ["other"]])
    far.quarantine.lift()
    world.advance(500)
    expect([far.texts("a"), far.outboxOf().deadLetterCount]).toEqual([["1", "2", "timer"], 0])
  })

  it("wait for a quarantine after a failover, except the first, which may have caused both", () => {
    const world = new LinkedGroups()
    const { near } = world
    near.slow.add("b")
    near.do("a", { send: note("stuck"), to: "b" }, { send: note("healthy"), to: "b" })
    near.quarantine.strike({ type: "Agent", key: "b", member: "run" }, near.nowMs)
    near.stop(near.leader)
    near.finish()
    world.advance(2000)
    near.quarantine.lift()
    world.advance(500)
    const codes = Array.from(near.outboxOf().deadLetters(), ({ code }) => code)
    expect([codes, near.texts("b")]).toEqual([["Stuck"], ["healthy"]])
  })

  it("neither execute nor leave before the backups have their record", () => {
    const { near, far } = new LinkedGroups()
    near.do("a")
    const disks = near.backups.map((name) => near.node(name).disk)
    for (const disk of disks) disk.isStuck = true
    near.do("a", { send: note("here") }, { send: note("there"), far: true })
    expect([near.handled, batchesIn(near.published)]).toEqual([[], 0])
    for (const disk of disks) disk.isStuck = false
    near.do("other")
    expect([near.texts("a"), far.texts("a")]).toEqual([["here"], ["there"]])
  })

  it("are acknowledged only once the receiver's backups have them", () => {
    const world = new LinkedGroups()
    const { near, far } = world
    for (const name of far.backups) far.node(name).disk.isStuck = true
    near.do("a", { send: note("there"), far: true })
    world.advance(400)
    expect(far.outboxOf().inboxSize).toBe(1)
    expect(far.published.filter((packet) => packet?._tag === "Cursor" && packet.cursor.number > 0)).toEqual(
      [],
    )
  })

  it("vanish from a deposed primary's outbox if their record is lost", () => {
    const world = new LinkedGroups({ mode: SEMI_SYNCHRONOUS })
    const { near, far } = world
    near.do("a", { send: note("kept"), options: { after: "4 s", name: "t" } })
    const old = near.leader
    near.network.partition([
      [old, "c"],
      [...near.backups, "log"],
    ])
    near.do("a", { cancel: "t" }, { send: note("lost") }, { send: note("lost"), far: true })
    expect(near.outboxOf(old).timers.size).toBe(0)
    world.advance(2000)
    near.network.partition([])
    world.advance(1000)
    expect([near.leader === old, near.outboxOf(old).timers.size, near.digests.size]).toEqual([false, 1, 1])
    near.tell(near.leader, { _tag: "HandOver", to: old })
    world.advance(1500)
    expect([near.leader, near.texts("a"), far.texts("a")]).toEqual([old, ["kept"], []])
  })

  it("execute once although a restarted sender repeats what was received but not trimmed", () => {
    const world = new LinkedGroups()
    const { near, far } = world
    world.isLost = (from) => from === far
    near.do("a", { send: note("once"), far: true })
    for (const name of near.names) near.restart(name)
    world.advance(2000)
    expect(batchesIn(near.published)).toBeGreaterThan(1)
    world.isLost = () => false
    world.advance(3000)
    expect([far.texts("a"), far.handled.length, near.outboxOf().backlog.bytes]).toEqual([["once"], 1, 0])
  })

  it("run again with the same id if the primary fails during the handler", () => {
    const world = new LinkedGroups({ isAsync: true })
    const { near } = world
    near.slow.add("b")
    near.do("a", { send: note("paid"), to: "b" })
    near.stop(near.leader)
    near.finish()
    world.advance(2000)
    const ids = near.notes("b").map(({ id }) => id)
    expect(ids).toHaveLength(1)
    expect(near.handled).toEqual([ids[0], ids[0]])
  })

  it.each([false, true])(
    "wait for a slow call to their own actor, and for no other (async: %s)",
    (isAsync) => {
      const { near } = new LinkedGroups({ isAsync })
      near.slow.add("b")
      if (isAsync) near.do("a", { send: note("0"), to: "b" })
      else near.do("b", { note: "0" })
      near.do(
        "a",
        { send: note("1"), to: "b" },
        { send: note("free"), to: "c" },
        { send: note("2"), to: "b" },
      )
      expect(near.texts("c")).toEqual(["free"])
      near.finish()
      expect(near.texts("b")).toEqual(["0", "1", "2"])
    },
  )

  it("become dead letters if their handler throws a code that Lockstep uses too", () => {
    const { near } = new LinkedGroups()
    near.do("a", { send: [{ fail: "Postponed" }] }, { send: note("next") })
    expect([near.texts("a"), near.outboxOf().deadLetterCount]).toEqual([["next"], 1])
  })

  it("become dead letters that survive a failover, and that an operator retries once", () => {
    const world = new LinkedGroups()
    const { near } = world
    near.do("a", { send: [{ send: note("undone") }, { fail: "Broke" }] }, { send: note("next") })
    expect(near.seen.events.map(({ event }) => event)).toMatchObject([
      { event: "dead-letter", code: "Broke" },
    ])
    world.advance(100)
    near.stop(near.leader)
    world.advance(2000)
    const letters = Array.from(near.outboxOf().deadLetters(), ({ delivery }) => delivery.number)
    for (let i = 0; i < 2; i++) near.change({ _tag: "Retry", letters }, 2)
    expect([near.texts("a"), near.handled.length, near.outboxOf().deadLetterCount]).toEqual([["next"], 3, 1])
  })

  it("refuse callers' commands before they execute while the class's backlog is full", () => {
    const world = new LinkedGroups()
    const { near } = world
    near.limit({ classBacklogBytes: 10 })
    world.isLost = () => true
    near.do("a", { send: note("stuck"), far: true })
    expect(near.do("a", { note: "refused" }).outcome).toMatchObject({
      _tag: "Refused",
      detail: expect.stringContaining("limit of 10"),
    })
    world.isLost = () => false
    world.advance(2500)
    near.do("a", { note: "accepted" })
    expect(near.texts("a")).toEqual(["accepted"])
  })

  it("let a running handler finish before a hand-over, and leave the others to the successor", () => {
    const world = new LinkedGroups({ isAsync: true })
    const { near } = world
    const old = near.leader
    near.slow.add("b")
    near.do("a", { send: note("1"), to: "b" }, { send: note("2"), to: "b" })
    near.tell(old, { _tag: "Leave" })
    world.advance(200)
    expect(near.term(old)).toMatchObject({ isPrimary: true, executing: 1, mayLeave: false })
    near.finish()
    expect(near.handled).toHaveLength(1)
    near.tell(old, { _tag: "Leave" })
    world.advance(200)
    expect([near.leader === old, near.texts("b"), near.handled.length]).toEqual([false, ["1", "2"], 2])
  })
})

describe("timers at a primary", () => {
  it.each([SYNCHRONOUS, SEMI_SYNCHRONOUS])(
    "fire at a successor that has fetched them ($clientKey)",
    (mode) => {
      const world = new LinkedGroups({ mode })
      const { near } = world
      const [first = near.leader] = near.backups
      near.stop(first)
      world.advance(700)
      near.do("a", { send: note("due"), options: { after: "3 s" } })
      for (let i = 0; i < 30; i++) near.do("filler")
      near.start(first)
      world.advance(1000)
      near.tell(near.leader, { _tag: "HandOver", to: first })
      world.advance(2500)
      expect([near.seen.installed, near.leader, near.texts("a")]).toEqual([1, first, ["due"]])
    },
  )

  it("ask to be woken between two ticks", () => {
    const { near } = new LinkedGroups()
    near.do("a", { send: note("due"), options: { after: 20 } })
    expect(near.wakes).toEqual([20])
    near.nowMs += 20
    near.tell(near.leader, { _tag: "Wake" })
    expect(near.texts("a")).toEqual(["due"])
  })

  it.each([{ cancel: "t" }, { delete: true }] as const)(
    "are recalled by a command that runs as they fire: %j",
    (step) => {
      const world = new LinkedGroups({ isAsync: true })
      const { near } = world
      near.do("a", { send: note("fired"), options: { after: 100, name: "t" } })
      near.slow.add("a")
      near.do("a", step)
      world.advance(200)
      expect(near.outboxOf().timers.firing).toBe(1)
      near.finish()
      expect([near.handled, near.outboxOf().timers.size, near.outboxOf().inboxSize]).toEqual([[], 0, 0])
    },
  )

  it.each(["a", "b"])("are recalled by the handler of a timer that fires just before them (to %s)", (to) => {
    const world = new LinkedGroups()
    const { near } = world
    const second = { send: note("second"), to, options: { after: 100, name: "t" } }
    near.do("a", { send: [{ note: "first" }, { cancel: "t" }], options: { after: 100 } }, second)
    world.advance(200)
    expect([near.texts("a"), near.texts("b")]).toEqual([["first"], []])
  })

  it("go on beside an actor whose fired timers wait for a slow handler", () => {
    const world = new LinkedGroups({ isAsync: true })
    const { near } = world
    near.limit({ perEntry: 2 })
    const timers = ["b", "b", "b", "b", "c"].map((to) => ({ send: note("due"), to, options: { after: 100 } }))
    near.slow.add("b")
    near.do("a", ...timers)
    world.advance(200)
    expect(near.texts("c")).toEqual(["due"])
  })

  it("count a delay of one second as long, although the command takes time", () => {
    const world = new LinkedGroups({ isAsync: true })
    const { near } = world
    near.slow.add("a")
    near.do("a", { send: note("due"), options: { after: "1 s" } })
    world.advance(100)
    near.finish()
    expect(near.outboxOf().backlog.bytes).toBe(0)
  })

  it("trim old events although no call arrives", () => {
    const world = new LinkedGroups({ near: Emitter })
    const { near } = world
    near.limit({ eventRetentionMs: 200 })
    near.call("shout", "a")
    expect(near.outboxOf().events.channelOf("Emitter").bytes).toBeGreaterThan(0)
    world.advance(400)
    expect([near.outboxOf().events.channelOf("Emitter").bytes, near.digests.size]).toEqual([0, 1])
  })

  it("delete an actor when it has been idle since the end of its last command", () => {
    const world = new LinkedGroups({ near: Brief, isAsync: true })
    const { near } = world
    const skip = (ms: number): number => {
      for (const node of near.nodes.values()) node.clockAheadMs += ms
      world.advance(200)
      return near.names.reduce((sum, name) => sum + near.replica(name).status.actors, 0)
    }
    near.slow.add("a")
    near.do("a", { note: "alive" })
    skip(50_000)
    near.finish()
    expect([skip(50_000), skip(10_000)]).toEqual([3, 0])
  })
})

describe("a build without messaging", () => {
  @Replicated({ name: "Agent", version: 1, mode: SYNCHRONOUS, group: "near" })
  class Silent extends Agent {}

  it("keeps the primary from starting messaging until that replica is restarted", () => {
    const world = new LinkedGroups({ near: Silent })
    const { near } = world
    const [first = near.leader, second = first, last = first] = near.names
    for (const name of [second, first]) {
      near.start(name, { actors: [Agent] })
      world.advance(2000)
    }
    near.tell(near.leader, { _tag: "HandOver", to: first })
    world.advance(500)
    const refused = near.do("a", { send: note("early") })
    world.advance(500)
    expect(refused.outcome).toMatchObject({
      _tag: "Refused",
      detail: expect.stringContaining("Restart r2 with"),
    })
    near.start(last, { actors: [Agent] })
    world.advance(1000)
    near.do("a", { send: note("late") })
    expect(near.texts("a")).toEqual(["late"])
  })

  it.each(["journal", "checkpoint", "primary"])("halts at the outbox rows from its %s", (source) => {
    const world = new LinkedGroups()
    const { near } = world
    if (source === "checkpoint") for (let i = 0; i < 20; i++) near.do("a")
    const [backup = near.leader] = near.backups
    if (source === "primary") near.node(backup).lose()
    near.start(backup, { actors: [Counter] })
    world.advance(300)
    expect(near.seen.halts).toMatchObject([
      { replica: backup, does: "Halt", report: { reason: "wrong-build" } },
    ])
    near.start(backup, { actors: [Agent] })
    world.advance(1000)
    expect([near.isWhole, near.digests.size]).toEqual([true, 1])
  })
})

it("a lease pauses a primary's channels until it expires", () => {
  const world = new LinkedGroups()
  world.far.change({ _tag: "Lease", owner: "backup", durationMs: 1000 })
  world.near.do("a", { send: note("1"), far: true })
  world.advance(900)
  expect(world.far.texts("a")).toEqual([])
  world.advance(3000)
  expect([world.far.outboxOf().leases, world.far.texts("a"), world.far.digests.size]).toEqual([[], ["1"], 1])
})
