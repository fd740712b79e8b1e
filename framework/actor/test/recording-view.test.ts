import { serialize } from "node:v8"
import { Command, Query, Replicated } from "@lockstep/actor"
import { ActorError, type Outcome } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it, vi } from "vitest"
import { runs } from "../../core/test/runs.ts"
import { describeGraph } from "../../testing/src/workloads/odd-values.ts"
import { PrimaryStage, StateMachineStage } from "./paged-stage.ts"
import { mode, returned } from "./stage.ts"

type Line = { n: number; link?: unknown }

/** Each step takes a small number, and returns something that a proxy could get wrong. */
const STEPS: Record<string, (self: Store, n: number) => unknown> = {
  push: (self, n) => self.list.push({ n }),
  pop: (self) => self.list.pop()?.n,
  shift: (self) => self.list.shift()?.n,
  unshift: (self, n) => self.list.unshift({ n, link: self.list[n] }),
  splice: (self, n) => self.list.splice(n, 2, self.current, { n }).map((line) => ++line.n),
  sort(self) {
    self.list.sort((a, b) => b.n - a.n)
  },
  truncate: (self, n) => (self.list.length = Math.min(self.list.length, 6 + n)),
  hole: (self, n) => Reflect.deleteProperty(self.ballast, n),
  filter: (self, n) => (self.list = self.list.filter((line) => line.n !== n)).length,
  change: (self, n) => self.list[n] && ++self.list[n].n,
  select: (self, n) => (self.current = self.list[n] ?? self.current).n,
  find: (self) => [
    self.list.indexOf(self.current),
    self.list.includes(self.current),
    self.tags.has(self.current),
  ],
  findNew(self, n) {
    const line = { n }
    self.list.push(line)
    line.n++
    return [self.list.at(-1) === line, self.list.lastIndexOf(line)]
  },
  assign: (self, n) =>
    (self.byName[`k${n}`] = { n, link: [new Set([self.current]), new Map([[self.current, self.list[n]]])] })
      .n,
  unassign: (self, n) => delete self.byName[`k${n}`],
  set: (self, n) => self.byId.set(n, self.current).size,
  insert: (self, n) => ++self.byId.getOrInsertComputed(n, () => ({ n })).n,
  remove: (self, n) => self.byId.delete(n),
  clear: (self) => self.byId.clear(),
  tag: (self) => self.tags.add(self.current).size,
  untag: (self) => self.tags.delete(self.current),
  clone: (self) => (self.current = structuredClone(self.current)).n,
  addField: (self, n) => Reflect.set(self, `extra${n}`, [self.current]),
  date: (self, n) => self.day.setTime(n),
  bytes: (self, n) => self.bytes.fill(1, n).readUInt8(0),
  // A view cannot do the following steps.
  freeze: (self) => Object.isFrozen(Object.freeze(self.ballast)),
  freezeNew: (self, n) => (self.current = { n, link: Object.freeze([self.current]) }).n,
  union: (self) => self.tags.union(new Set([1])).size,
  serialize: (self) => serialize(self.current).length > 0,
}

@Replicated({ name: "Store", version: 1, mode })
class Store {
  ballast: Array<unknown> = Array.from({ length: 300 }, () => 0)
  list: Array<Line> = Array.from({ length: 8 }, (_, n) => ({ n }))
  current = this.list.at(0)!
  byName: Record<string, Line> = { k0: this.current, k1: { n: 1 }, k2: { n: 2 } }
  byId = new Map(this.list.map((line) => [line.n, line]))
  tags = new Set<unknown>([this.current, "last"])
  day = new Date(0)
  bytes = Buffer.alloc(8)

  @Command()
  run(steps: ReadonlyArray<readonly [string, number]>, fails: boolean): unknown {
    const results = steps.map(([name, n]) => STEPS[name]?.(this, n))
    if (fails) throw new ActorError("No", results)
    return results
  }

  @Command()
  spoil(way: string): void {
    SPOILERS[way]?.(this)
  }

  @Query()
  look(steps: ReadonlyArray<readonly [string, number]>): unknown {
    return steps.map(([name, n]) => STEPS[name]?.(this, n))
  }

  @Query()
  describe(): ReadonlyArray<string> {
    return describeGraph(structuredClone(Object.entries(this)))
  }
}

class Money {
  #cents = 5
  valueOf() {
    return this.#cents
  }
}

const SPOILERS: Record<string, (self: Store) => unknown> = {
  "an instance": (self) => self.ballast.push(new Money()),
  "an instance in a new object": (self) => self.ballast.unshift({ amount: new Money() }),
  "a function in an object that it has just stored"(self) {
    const line: Line = { n: 0 }
    self.ballast[0] = line
    line.link = () => 0
  },
  "a symbol": (self) => self.ballast.splice(1, 0, Symbol.iterator),
  "a symbol key": (self) => Reflect.set(self.ballast, Symbol.match, 1),
  "a getter": (self) => Object.defineProperty(self.ballast, 0, { get: () => 1 }),
  "a prototype": (self) => Object.setPrototypeOf(self.ballast, Money.prototype),
  "a new list with an instance": (self) => (self.ballast = [...self.ballast, new Money()]),
  "the actor itself": (self) => self.ballast.push(self),
}

const step = fc.tuple(fc.constantFrom(...Object.keys(STEPS)), fc.nat(7))
const commands = fc.array(fc.tuple(fc.array(step, { maxLength: 5 }), fc.boolean()), {
  maxLength: 8,
  size: "max",
})
const WARM_UP = { member: "run", args: [[], false] }

describe.each([
  ["a state machine", () => new StateMachineStage(Store)],
  ["a primary", () => new PrimaryStage(Store)],
])("a large actor at %s", (_, create) => {
  it("gives the results and the state that a check of determinism gives, which uses no views", async () => {
    const law = fc.property(commands, (all) => {
      const calls = [WARM_UP, ...all.map((args) => ({ member: "run", args }))]
      const [stage, reference] = [create(), new StateMachineStage(Store, "checked")]
      expect(stage.batch(calls)).toEqual(reference.batch(calls))
      for (const one of [stage, reference]) one.store()
      expect(stage.disk).toEqual(reference.disk)
    })
    await fc.assert(law, { numRuns: runs(3000, 150) })
  })

  it.each(Object.keys(SPOILERS))("refuses a command that stores %s in a large field", (way) => {
    const stage = create()
    stage.batch([WARM_UP])
    const before = stage.call("describe")
    expect(stage.call("spoil", way)).toMatchObject({ reason: "StateUnsupported" })
    expect(stage.call("describe")).toEqual(before)
  })
})

it("a primary runs a command once that changes a date or bytes of a large actor", () => {
  const count = vi.spyOn(STEPS, "date")
  const outcomes = new PrimaryStage(Store).batch([
    WARM_UP,
    {
      member: "run",
      args: [
        [
          ["date", 5],
          ["bytes", 0],
        ],
        false,
      ],
    },
  ])
  expect([outcomes[1], count.mock.calls.length]).toEqual([returned([5, 1]), 1])
})

describe("a query at a state machine in production", () => {
  it("gives the outcome that a check of determinism gives, and never changes the actor", () => {
    const stage = new StateMachineStage(Store)
    const reference = new StateMachineStage(Store, "checked")
    for (const one of [stage, reference]) one.batch([WARM_UP])
    const before = stage.call("describe")
    const outcomes = Object.keys(STEPS).map((name): Outcome => {
      const outcome = stage.call("look", [[name, 1]])
      expect([name, outcome]).toEqual([name, reference.call("look", [[name, 1]])])
      return outcome
    })
    expect(outcomes).toContainEqual(expect.objectContaining({ reason: "QueryChangedState" }))
    expect(stage.call("describe")).toEqual(before)
  })

  it("may change the actor under execution rules 5", () => {
    const stage = new StateMachineStage(Store)
    stage.stage.semantics = 5
    stage.batch([WARM_UP])
    expect([1, 2].map(() => stage.call("look", [["pop", 0]]))).toEqual([returned([7]), returned([6])])
  })
})
