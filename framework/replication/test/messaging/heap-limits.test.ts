import { type ActorClass, type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { type Call, value } from "../harness/call.ts"
import { LinkedGroups } from "../modes/primary-backup/linked-groups.ts"
import { mode } from "./agent.ts"
import { World } from "./world.ts"

const MIB = 1024 * 1024
const HOUR = 3_600_000
/** Sixteen timers with this argument reach the limit. */
const LARGE = "x".repeat(63_000)

class Alarms {
  calls = 0

  @Command()
  set(name: string, afterMs: number, context: ActorContext): void {
    this.calls++
    context.send(this.constructor as typeof Alarm, context.key, { after: afterMs, name }).ring(LARGE)
  }

  @Command()
  setLater(name: string, context: ActorContext): void {
    context.send(this.constructor as typeof Alarm, context.key).set(name, HOUR)
  }

  @Command()
  ring(text: string, context: ActorContext): void {
    this.calls++
    context.send(this.constructor as typeof Alarm, context.key, { after: HOUR }).ring(text)
  }

  @Command()
  cancel(name: string, context: ActorContext): void {
    context.cancel(name)
  }

  @Command()
  flood(count: number, context: ActorContext): void {
    this.calls++
    const receiver = context.send(this.constructor as typeof Alarm, "other")
    for (let i = 0; i < count; i++) receiver.touch()
  }

  @Command()
  touch(): void {
    this.calls++
  }

  @Query()
  count(): number {
    return this.calls
  }
}

const OPTIONS = { version: 1, mode, group: "near", messaging: true }

@Replicated({ ...OPTIONS, name: "Alarm" })
class Alarm extends Alarms {}

@Replicated({ ...OPTIONS, name: "Keeper", onError: "keep" })
class Keeper extends Alarms {}

@Replicated({ ...OPTIONS, name: "Visit", expiresAfter: "1 day" })
class Visit extends Alarms {}

@Replicated({ ...OPTIONS, name: "Booker" })
class Booker extends Alarms {
  @Command({ transaction: "group" })
  book(name: string, context: ActorContext): void {
    this.calls++
    context.call(Booker, "callee").set(name, HOUR)
  }
}

function groupWith(kind: string, actorClass: ActorClass) {
  const world = kind === "a primary" ? new LinkedGroups({ near: actorClass }) : new World(actorClass)
  const { near } = world
  if (kind === "a checked state machine") {
    for (const node of near.nodes.values()) node.options = { determinism: "checked" }
    for (const name of near.names) near.start(name)
  }
  near.limit({ partitionBacklogBytes: MIB, classBacklogBytes: MIB })
  world.advance(100)
  const outbox = () => ("outboxOf" in near ? near.outboxOf() : near.outbox)
  return { world, near, outbox }
}

const refusalOf = ({ outcome }: Call) => (outcome?._tag === "Refused" ? outcome.reason : outcome?._tag)

describe.each(["a state machine", "a checked state machine", "a primary"])("the timers of %s", (kind) => {
  function filled(actorClass: ActorClass = Alarm, afterMs = HOUR) {
    const group = groupWith(kind, actorClass)
    const calls = Array.from({ length: 20 }, (_, i) => group.near.client.issue("set", "a", `t${i}`, afterMs))
    group.world.run()
    return { ...group, calls }
  }

  it.each([Alarm, Keeper])("end at their limit within one batch, and a refused command is undone", (type) => {
    const { near, outbox, calls } = filled(type)
    expect(calls.map(refusalOf)).toEqual(calls.map((_, i) => (i < 16 ? "Returned" : "Backlogged")))
    expect(calls[19]?.outcome).toMatchObject({
      detail: expect.stringMatching(/timers .* 1048576 bytes \(partitionBacklogBytes\)/),
    })
    expect([outbox().timers.size, value(near.call("count", "a"))]).toEqual([16, 16])
  })

  it("can be replaced and cancelled at their limit, and other commands go on", () => {
    const { near } = filled()
    const script = [
      ["set", "t0", 2 * HOUR],
      ["touch"],
      ["set", "new", HOUR],
      ["cancel", "t1"],
      ["set", "new", HOUR],
    ]
    const outcomes = script.map(([member, ...args]) => refusalOf(near.call(String(member), "a", ...args)))
    expect(outcomes).toEqual(["Returned", "Returned", "Backlogged", "Returned", "Returned"])
  })

  it("renew themselves at their limit", () => {
    const { world, near, outbox } = filled(Alarm, 1000)
    world.advance(1500)
    expect([outbox().timers.size, outbox().deadLetterCount, value(near.call("count", "a"))]).toEqual([
      16, 0, 32,
    ])
  })

  it("make a dead letter of a message whose handler adds one too many", () => {
    const { world, near, outbox } = filled()
    near.call("setLater", "a", "new")
    world.run()
    expect([...outbox().deadLetters()]).toMatchObject([{ code: "Backlogged" }])
    expect([outbox().timers.size, value(near.call("count", "a"))]).toEqual([16, 16])
  })

  it("include those of actors that expire, whose existing actors are still served", () => {
    const { world, near, outbox } = filled(Visit)
    const calls = Array.from({ length: 100 }, (_, i) => near.client.issue("touch", `v${i}`))
    world.run()
    expect(new Set(calls.map(refusalOf))).toEqual(new Set(["Returned", "Backlogged"]))
    expect(outbox().timers.memory.bytes).toBeLessThan(1.01 * MIB)
    expect(["v0", "v99"].map((key) => refusalOf(near.call("touch", key)))).toEqual(["Returned", "Backlogged"])
  })
})

describe("the room of an outbox", () => {
  it("counts the timers of a transaction's callees, and undoes all of its calls", () => {
    const { near, outbox } = groupWith("a state machine", Booker)
    const outcomes = Array.from({ length: 17 }, (_, i) => refusalOf(near.call("book", "a", `t${i}`)))
    expect(outcomes.slice(15)).toEqual(["Returned", "Backlogged"])
    expect([outbox().timers.size, ...["a", "callee"].map((key) => value(near.call("count", key)))]).toEqual([
      16, 16, 16,
    ])
  })

  it.each(["a state machine", "a primary"])(
    "refuses a command whose small messages would fill %s",
    (kind) => {
      const { near, outbox } = groupWith(kind, Alarm)
      expect(near.call("flood", "a", 22_000).outcome).toMatchObject({
        reason: "InvalidArgument",
        detail: expect.stringMatching(/16777216/),
      })
      expect([outbox().inboxSize, value(near.call("count", "a"))]).toEqual([0, 0])
    },
  )
})
