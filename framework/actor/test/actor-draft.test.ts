import { serialize } from "node:v8"
import { Command, Query, Replicated } from "@lockstep/actor"
import { ActorError, type Outcome } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../core/test/runs.ts"
import { describeGraph } from "../../testing/src/workloads/odd-values.ts"
import { PrimaryStage, StateMachineStage } from "./paged-stage.ts"
import { mode, returned } from "./stage.ts"

type Line = { n: number; link?: unknown }

/** Each step takes a small number, and returns something that a proxy could get wrong. */
const STEPS: Record<string, (it: Store, n: number) => unknown> = {
  push: (it, n) => it.list.push({ n }),
  pop: (it) => it.list.pop()?.n,
  shift: (it) => it.list.shift()?.n,
  unshift: (it, n) => it.list.unshift({ n, link: it.list[n] }),
  splice: (it, n) => it.list.splice(n, 2, it.current, { n }).map((line) => ++line.n),
  sort: (it) => it.list.sort((a, b) => b.n - a.n).length,
  truncate: (it, n) => (it.list.length = Math.min(it.list.length, 6 + n)),
  hole: (it, n) => delete it.ballast[n],
  filter: (it, n) => (it.list = it.list.filter((line) => line.n !== n)).length,
  change: (it, n) => it.list[n] && ++it.list[n].n,
  select: (it, n) => (it.current = it.list[n] ?? it.current).n,
  find: (it) => [it.list.indexOf(it.current), it.list.includes(it.current), it.tags.has(it.current)],
  findNew(it, n) {
    const line = { n }
    it.list.push(line)
    line.n++
    return [it.list.at(-1) === line, it.list.lastIndexOf(line)]
  },
  assign: (it, n) =>
    (it.byName[`k${n}`] = { n, link: [new Set([it.current]), new Map([[it.current, it.list[n]]])] }).n,
  unassign: (it, n) => delete it.byName[`k${n}`],
  set: (it, n) => it.byId.set(n, it.current).size,
  insert: (it, n) => ++it.byId.getOrInsertComputed(n, () => ({ n })).n,
  remove: (it, n) => it.byId.delete(n),
  clear: (it) => it.byId.clear(),
  tag: (it) => it.tags.add(it.current).size,
  untag: (it) => it.tags.delete(it.current),
  clone: (it) => (it.current = structuredClone(it.current)).n,
  addField: (it, n) => Reflect.set(it, `extra${n}`, [it.current]),
  // A view cannot do the following steps.
  freeze: (it) => Object.isFrozen(Object.freeze(it.ballast)),
  freezeNew: (it, n) => (it.current = { n, link: Object.freeze([it.current]) }).n,
  date: (it, n) => it.day.setTime(n),
  bytes: (it, n) => it.bytes[n]!++,
  union: (it) => it.tags.union(new Set([1])).size,
  serialize: (it) => serialize(it.current).length > 0,
}

@Replicated({ name: "Store", version: 1, mode })
class Store {
  ballast: Array<unknown> = Array.from({ length: 300 }, () => 0)
  list: Array<Line> = Array.from({ length: 8 }, (_, n) => ({ n }))
  current = this.list[0]!
  byName: Record<string, Line> = { k0: this.current, k1: { n: 1 }, k2: { n: 2 } }
  byId = new Map(this.list.map((line) => [line.n, line]))
  tags = new Set<unknown>([this.current, "last"])
  day = new Date(0)
  bytes = Buffer.alloc(8)

  @Command()
  run(steps: ReadonlyArray<readonly [string, number]>, fails: boolean): unknown {
    const results = steps.map(([name, n]) => STEPS[name]!(this, n))
    if (fails) throw new ActorError("No", results)
    return results
  }

  @Command()
  spoil(way: string): void {
    SPOILERS[way]!(this)
  }

  @Query()
  look(steps: ReadonlyArray<readonly [string, number]>): unknown {
    return steps.map(([name, n]) => STEPS[name]!(this, n))
  }

  @Query()
  describe(): ReadonlyArray<string> {
    return describeGraph(structuredClone({ ...this }))
  }
}

class Money {
  #cents = 5
  valueOf() {
    return this.#cents
  }
}

const SPOILERS: Record<string, (it: Store) => unknown> = {
  "an instance": (it) => it.ballast.push(new Money()),
  "an instance in a new object": (it) => it.ballast.unshift({ amount: new Money() }),
  "a function in an object that it has just stored"(it) {
    const line: Line = { n: 0 }
    it.ballast[0] = line
    line.link = () => 0
  },
  "a symbol": (it) => it.ballast.splice(1, 0, Symbol.iterator),
  "a symbol key": (it) => Reflect.set(it.ballast, Symbol.match, 1),
  "a getter": (it) => Object.defineProperty(it.ballast, 0, { get: () => 1 }),
  "a prototype": (it) => Object.setPrototypeOf(it.ballast, Money.prototype),
  "a new list with an instance": (it) => (it.ballast = [...it.ballast, new Money()]),
  "the actor itself": (it) => it.ballast.push(it),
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
  it("gives the results and the state that a check of determinism gives, which uses no views", () => {
    const law = fc.property(commands, (all) => {
      const calls = [WARM_UP, ...all.map((args) => ({ member: "run", args }))]
      const [stage, reference] = [create(), new StateMachineStage(Store, "checked")]
      expect(stage.batch(calls)).toEqual(reference.batch(calls))
      for (const one of [stage, reference]) one.store()
      expect(stage.disk).toEqual(reference.disk)
    })
    fc.assert(law, { numRuns: runs(3000, 150) })
  })

  it.each(Object.keys(SPOILERS))("refuses a command that stores %s in a large field", (way) => {
    const stage = create()
    stage.batch([WARM_UP])
    const before = stage.call("describe")
    expect(stage.call("spoil", way)).toMatchObject({ reason: "StateUnsupported" })
    expect(stage.call("describe")).toEqual(before)
  })
})

describe("a query at a state machine in production", () => {
  it("gives the outcome that a check of determinism gives, and never changes the actor", () => {
    const stage = new StateMachineStage(Store)
    const reference = new StateMachineStage(Store, "checked")
    for (const one of [stage, reference]) one.batch([WARM_UP])
    const before = stage.call("describe")
    const outcomes = Object.keys(STEPS).map((name): Outcome => {
      const outcome = stage.call("look", [[name, 1]])
      expect(outcome, name).toEqual(reference.call("look", [[name, 1]]))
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
