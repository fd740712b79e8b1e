import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../../core/test/runs.ts"
import { crdtFieldsAdapter, CrdtDocument, VersionVector } from "../../src/crdt/index.ts"
import { Garden, perform, picture, type Step } from "./garden.ts"
import { type Made, Peer } from "./group.ts"
import { type Past, pictureOf } from "./model.ts"

const NAMES = ["a", "b", "c"]

const key = fc.constantFrom("x", "y")
const does = fc.constantFrom<Step["does"]>("put", "put", "remove")
const path: fc.Arbitrary<Step["path"]> = fc.oneof(
  fc.constantFrom<Step["path"]>(["counter"], ["flag"], ["last"], ["several"]),
  fc.tuple(fc.constantFrom("set", "counters", "flags", "lasts", "sets", "deep"), key),
  fc.tuple(fc.constantFrom("sets", "deep"), key, key),
)
/** A valid step: only flags and members of sets or maps can be removed, and only leaves can be put. */
const step = fc.record({ path, does, value: fc.integer({ min: -3, max: 3 }) }).map((given): Step => {
  const [field, ...keys] = given.path
  const isMap = ["sets", "deep"].includes(field) && keys.length === 1
  const isKept = ["counter", "last", "several"].includes(field)
  return Object.assign(given, isMap ? { does: "remove" } : isKept ? { does: "put" } : {})
})

/**
 * Steps on only two paths, so that pruned values are often reset, incremented and assigned concurrently.
 */
const narrowStep = fc.record({
  path: fc.constantFrom<Step["path"]>(["counters", "x"], ["lasts", "x"]),
  does,
  value: fc.integer({ min: -3, max: 3 }),
})

type Act =
  | { readonly _tag: "Run"; readonly at: number; readonly steps: ReadonlyArray<Step> }
  /** Receives the next `count` records of `other`. */
  | { readonly _tag: "Hear"; readonly at: number; readonly other: number; readonly count: number }
  | { readonly _tag: "Join" | "SendToReplica"; readonly at: number; readonly other: number }
  | { readonly _tag: "Fold"; readonly at: number }

function actsOf(steps: fc.Arbitrary<Step>): fc.Arbitrary<ReadonlyArray<Act>> {
  const at = fc.nat(NAMES.length - 1)
  const is = <Tag extends Act["_tag"]>(tag: Tag): fc.Arbitrary<Tag> => fc.constant(tag)
  const act = fc.oneof(
    {
      weight: 5,
      arbitrary: fc.record({ _tag: is("Run"), at, steps: fc.array(steps, { minLength: 1, maxLength: 3 }) }),
    },
    {
      weight: 8,
      arbitrary: fc.record({ _tag: is("Hear"), at, other: at, count: fc.integer({ min: 1, max: 4 }) }),
    },
    {
      weight: 3,
      arbitrary: fc.record({
        _tag: fc.constantFrom("Join", "SendToReplica", "SendToReplica"),
        at,
        other: at,
      }),
    },
    { weight: 3, arbitrary: fc.record({ _tag: is("Fold"), at }) },
  )
  return fc.array(act, { maxLength: 40, size: "max" })
}

/** Replicas that perform acts, plus the history that the model needs. */
class World {
  readonly peers = NAMES.map((name) => new Peer(name, crdtFieldsAdapter, Garden))
  readonly #records: Array<{ readonly made: Made; readonly past: Past }> = []
  /** Per replica: the last version vector it received from each peer. */
  readonly #told = NAMES.map(() => NAMES.map(() => new VersionVector()))
  readonly #folds: boolean

  constructor({ folds }: { readonly folds: boolean }) {
    this.#folds = folds
  }

  at(index: number): Peer<Garden> {
    const found = this.peers[index]
    if (found === undefined) throw new RangeError(`there is no replica ${index}`)
    return found
  }

  past(of: Peer<Garden>): ReadonlySet<Past> {
    return new Set(this.#records.flatMap(({ made, past }) => (of.seen.has(made.dot) ? past : [])))
  }

  do(act: Act): void {
    const me = this.at(act.at)
    switch (act._tag) {
      case "Run": {
        const after = this.past(me)
        const made = me.run((garden) => act.steps.forEach((each) => perform(garden, each)))
        if (made !== undefined)
          this.#records.push({ made, past: { steps: act.steps, after, time: timeOf(made) } })
        return
      }
      case "Hear": {
        const { name } = this.at(act.other)
        const next = this.#records.filter(({ made }) => made.dot.writer === name && !me.seen.has(made.dot))
        return next.slice(0, act.count).forEach(({ made }) => me.hear(made))
      }
      case "Join":
        return me.join(this.at(act.other))
      case "SendToReplica":
        return this.#ask(act.at, act.other)
      case "Fold":
        for (const other of NAMES.keys()) this.#ask(act.at, other)
        if (this.#folds) me.document.prune(this.stable(act.at))
    }
  }

  /** A peer's vector is accepted only once all of that peer's own records have arrived. */
  #ask(at: number, of: number): void {
    const [told, other] = [this.#told[at], this.at(of)]
    if (told !== undefined && this.at(at).seen.last(other.name) === other.seen.last(other.name))
      told[of] = other.seen.copy()
  }

  stable(at: number): VersionVector {
    const told = this.#told[at]?.filter((_, other) => other !== at) ?? []
    return told.reduce((common, vector) => common.meet(vector), this.at(at).seen.copy())
  }

  /** Delivers every record to every replica. */
  settle(): void {
    for (const each of this.peers)
      for (let left = [...this.#records]; left.length > 0;) left = left.filter(({ made }) => !each.hear(made))
  }
}

/** Maps a stamp to a number with the same order. The last digit is the writer. */
function timeOf({ stamp: { ms, count, writer } }: Made): number {
  return (ms * 10_000 + count) * 10 + NAMES.indexOf(writer.slice(0, 1))
}

const history = fc.oneof(actsOf(step), actsOf(narrowStep))

describe("CRDT values", () => {
  it("match the causal reference model after every step", async () => {
    const law = fc.property(history, fc.boolean(), (acts, folds) => {
      const world = new World({ folds })
      for (const each of acts) {
        world.do(each)
        const at = world.at(each.at)
        expect(picture(at.actor)).toEqual(pictureOf(world.past(at)))
      }
    })
    await fc.assert(law, { numRuns: runs(2000, 50) })
  })

  it("are the same in a document that has stayed in memory as in one that is loaded from its row", async () => {
    const law = fc.property(history, fc.boolean(), (acts, folds) => {
      const [cached, loaded] = [new World({ folds }), new World({ folds })]
      for (const each of acts) {
        for (const world of [cached, loaded]) world.do(each)
        const [kept, reloaded] = [cached.at(each.at), loaded.at(each.at)]
        reloaded.document = CrdtDocument.decode(reloaded.row)
        expect(kept.row.equals(reloaded.row)).toBe(true)
        kept.run((garden) => expect(picture(garden)).toEqual(picture(reloaded.actor)))
      }
    })
    await fc.assert(law, { numRuns: runs(3000, 50) })
  })

  it("have identical bytes after the same changes, whether received as operations or as states", async () => {
    const law = fc.property(history, fc.boolean(), (acts, folds) => {
      const world = new World({ folds })
      for (const each of acts) world.do(each)
      world.settle()
      const [one, ...others] = world.peers.map((each) => {
        if (folds) each.document.prune(each.seen)
        return each.row.toString("hex")
      })
      for (const other of others) expect(other).toBe(one)
    })
    await fc.assert(law, { numRuns: runs(2000, 100) })
  })

  it("round-trip through their encoding", async () => {
    const law = fc.property(history, (acts) => {
      const world = new World({ folds: true })
      for (const each of acts) world.do(each)
      for (const { row } of world.peers) expect(CrdtDocument.decode(row).encode()).toEqual(row)
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })
})

describe("merging", () => {
  /** A document and its version vector. */
  type State = readonly [CrdtDocument, VersionVector]
  const joined = ([mine, ours]: State, [other, theirs]: State): State => {
    const [document, seen] = [CrdtDocument.decode(mine.encode()), ours.copy()]
    document.merge(other, ours, theirs)
    seen.merge(theirs)
    return [document, seen]
  }
  const bytes = ([document]: State): string => document.encode().toString("hex")
  const law = async (check: (a: State, b: State, c: State) => void): Promise<void> => {
    const property = fc.property(history, (acts) => {
      const world = new World({ folds: false })
      for (const each of acts) world.do(each)
      const [a, b, c] = world.peers.map(({ document, seen }): State => [document, seen])
      if (a !== undefined && b !== undefined && c !== undefined) check(a, b, c)
    })
    await fc.assert(property, { numRuns: runs(1000) })
  }

  it("is commutative, associative and idempotent", async () => {
    await law((a, b, c) => {
      expect(bytes(joined(a, b))).toBe(bytes(joined(b, a)))
      expect(bytes(joined(joined(a, b), c))).toBe(bytes(joined(a, joined(b, c))))
      expect(bytes(joined(a, a))).toBe(bytes(a))
    })
  })

  it("only grows the version vector, and merging an input again changes nothing", async () => {
    await law((a, b) => {
      const both = joined(a, b)
      expect(both[1].covers(a[1]) && both[1].covers(b[1])).toBe(true)
      expect([bytes(joined(both, a)), bytes(joined(both, b))]).toEqual([bytes(both), bytes(both)])
    })
  })
})
