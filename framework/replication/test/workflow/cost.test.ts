import {
  Command,
  type EffectAttempt,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { userCodeProgress } from "../../../actor/src/user-code.ts"
import { value } from "../harness/call.ts"
import { mode } from "../messaging/agent.ts"
import { World } from "../messaging/world.ts"
import { FlowWorld, outage } from "./flow-world.ts"

/** The change that `Room.change` makes next. */
let nextChange: (room: Room) => unknown = () => undefined

@Replicated({ name: "Room", version: 1, mode, group: "near", messaging: true })
class Room {
  isClosed = false
  approved = new Set<number>()
  orders = new Map([[1, { isPaid: false }]])
  flags: Record<string, unknown> = {}
  other: object = {}
  list = [0]
  closesAt = new Date(0)

  get isFull(): boolean {
    return this.list.length > 1
  }

  @Command()
  change(): void {
    nextChange(this)
  }

  @Workflow()
  *wait(name: string, id: number, context: WorkflowContext): Steps<unknown> {
    const startedMs = context.now
    const conditions: Record<string, () => unknown> = {
      field: () => this.isClosed,
      member: () => this.approved.has(id),
      size: () => this.approved.size,
      entry: () => this.orders.get(1)?.isPaid,
      iteration: () => [...this.orders.values()].find(({ isPaid }) => isPaid),
      presence: () => "x" in this.flags,
      ownership: () => Object.hasOwn(this.flags, "x"),
      keys: () => Object.keys(this.flags).length,
      kind: () => Array.isArray(this.other),
      identity: () => this.other === this.flags,
      element: () => this.list.includes(7),
      getter: () => this.isFull,
      date: () => this.closesAt.getTime(),
      clock: () => context.now > startedMs,
      ambient: () => Date.now() > startedMs,
    }
    const condition = conditions[name]
    return yield* condition === undefined ? context.sleep("1 day") : context.until(condition)
  }
}

/** Starts runs of one room, whose conditions have then been evaluated after a command. */
function roomWith(count: number, ...names: ReadonlyArray<string>) {
  const world = new World(Room)
  const { near } = world
  for (let id = 0; id < count; id++) for (const name of names) near.client.issue("wait", "a", name, id)
  /** Returns how often the replicas have entered user code. */
  const change = (how: typeof nextChange = () => undefined): number => {
    const [before = 0] = userCodeProgress
    nextChange = how
    value(near.call("change", "a"))
    return (userCodeProgress.at(0) ?? 0) - before
  }
  change()
  return { world, near, change }
}

describe("a command of an actor with waiting runs", () => {
  it("does not read the fields that no condition reads, even if one comes true", () => {
    const [sleeping, waiting] = ["sleep", "field"].map((name) => {
      const { near, change } = roomWith(1, name)
      let reads = 0
      change((room) => (room.other = new Proxy({}, { ownKeys: () => (reads++, []) })))
      change((room) => (room.isClosed = true))
      return { reads, open: near.outbox.runs.openCount }
    })
    expect(waiting).toEqual({ ...sleeping, open: 0 })
  })

  it("costs the same with few and with many runs that it does not affect", () => {
    const [few, many] = [10, 100].map((count) => {
      const { near, change } = roomWith(count, "sleep", "field", "member", "entry", "getter")
      const cost = change((room) => room.approved.add(3))
      expect(near.outbox.runs.openCount).toBe(5 * count - 1)
      return cost
    })
    expect(many).toBe(few)
  })

  it.each<[string, typeof nextChange]>([
    ["field", (room) => (room.isClosed = true)],
    ["size", (room) => room.approved.add(99)],
    ["entry", (room) => (room.orders.get(1)!.isPaid = true)],
    ["entry", (room) => (room.orders = new Map([[1, { isPaid: true }]]))],
    ["iteration", (room) => room.orders.set(2, { isPaid: true })],
    ["presence", (room) => (room.flags["x"] = undefined)],
    ["ownership", (room) => (room.flags["x"] = undefined)],
    ["keys", (room) => (room.flags["y"] = 1)],
    ["kind", (room) => (room.other = [])],
    ["identity", (room) => (room.other = room.flags)],
    ["element", (room) => (room.list[0] = 7)],
    ["element", (room) => (room.list = Array.from({ length: 2000 }, (_, i) => 2000 - i))],
    ["getter", (room) => room.list.push(1)],
    ["date", (room) => room.closesAt.setTime(5)],
    ["clock", () => undefined],
    ["ambient", () => undefined],
  ])("wakes the runs whose reads have changed: %s", (name, how) => {
    const { world, near, change } = roomWith(10, name)
    expect(near.outbox.runs.openCount).toBe(10)
    world.advance(100)
    change(how)
    expect([...near.outbox.runs.unordered()].map(({ state }) => state)).toEqual(Array(10).fill("completed"))
  })

  it("has the same results and numbers of executions at a replica that remembers no reads", () => {
    const { near, change } = roomWith(20, "member")
    const [omitting, complete] = (["guarded", "checked"] as const).map((determinism, i) => {
      const [replica, indexes] = [ReplicaId(`r${i}`), new Array<number>()]
      const watch = {
        begin: ({ index }: { index: number }) => void indexes.push(index),
        end: () => undefined,
      }
      near.node(replica).options = { determinism, watchdog: { watch, records: undefined } }
      near.start(replica)
      indexes.length = 0
      return indexes
    })
    near.client.issue("change", "a")
    change((room) => room.approved.add(3))
    // A command, its 20 runs, another command, and the remaining 19 runs.
    expect(omitting).toEqual([0, expect.any(Number), 21])
    expect([complete?.length, near.digests.size]).toEqual([41, 1])
  })
})

describe("the effects of a long run", () => {
  it("do not replay it each", () => {
    const world = new FlowWorld({
      *main(context) {
        const generator = {}
        for (let i = 0; i < 60; i++) yield* context.run("mail", () => [i, generator])
      },
    })
    const [id, generators] = [world.start(), new Set()]
    for (let i = 0; i < 60; i++) {
      const { effect, end } = world.attempt("mail")
      const [index, generator] = effect({} as EffectAttempt) as [number, object]
      expect(index).toBe(i)
      if (i >= 10) generators.add(generator)
      end()
    }
    expect([world.row(id).state, generators.size]).toEqual(["completed", 3])
  })

  it("cannot change the run through its variables", () => {
    const world = new FlowWorld({
      *main(context) {
        let changes = 0
        for (let i = 0; i < 20; i++) yield* context.run(`mail ${changes}`, () => ++changes)
        return changes
      },
    })
    const id = world.start()
    for (let i = 0; i < 20; i++) world.attempt("mail 0").end()
    expect(world.result(id)).toBe(0)
  })

  it("keep their variables while they may still be running", () => {
    const world = new FlowWorld({
      *main(context) {
        const order = { line: 0 }
        for (; order.line < 20; order.line++) yield* context.run("mail", () => order.line)
      },
    })
    const id = world.start()
    for (let i = 0; i < 12; i++) world.attempt("mail").end()
    const abandoned = world.attempt("mail")
    abandoned.end(outage)
    world.advance(1000)
    for (let i = 12; i < 20; i++) world.attempt("mail").end()
    expect([world.row(id).state, abandoned.effect({} as EffectAttempt)]).toEqual(["completed", 12])
  })
})
