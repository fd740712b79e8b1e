import { type ActorContext, Command, Query, Replicated, rowContentsOf, actorRowId } from "@lockstep/actor"
import {
  ActorError,
  ALL_KEYS,
  asBuffer,
  PAGE_TYPE,
  pageKeyOf,
  scanTree,
  Table,
  type TableKey,
  type TableRange,
  tablesIn,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../core/test/runs.ts"
import { type PagedStage, STAGES, StateMachineStage } from "./paged-stage.ts"
import { mode } from "./stage.ts"

type Change =
  | readonly ["set", key: TableKey, size: number]
  | readonly ["fill", from: number, count: number, size: number]
  | readonly ["delete", key: TableKey]
  | readonly ["deleteRange", range: TableRange]
  | readonly ["take", range: TableRange, count: number, returnedEvery: number]
  | readonly ["clear" | "swap" | "replace"]

/** The part of a table's API that a sorted `Map` can imitate. */
interface Sorted {
  readonly size: number
  get(key: TableKey): string | undefined
  set(key: TableKey, value: string): unknown
  delete(key: TableKey): boolean
  clear(): void
  range(options?: TableRange): Iterable<readonly [TableKey, string]>
}

interface Fields {
  one: Sorted
  two: Sorted
  writes: number
}

/** Each value depends on the one before it, so a replay over the wrong pages shows. */
function apply(fields: Fields, changes: ReadonlyArray<Change>, create: () => Sorted): void {
  const set = (key: TableKey, size: number): unknown =>
    fields.one.set(key, `${++fields.writes}<${fields.one.get(key)?.slice(0, 12)}>`.padEnd(size, "."))
  for (const change of changes)
    if (change[0] === "set") set(change[1], change[2])
    else if (change[0] === "fill") for (let i = 0; i < change[2]; i++) set(wide(change[1] + i), change[3])
    else if (change[0] === "delete") fields.writes += Number(fields.one.delete(change[1]))
    else if (change[0] === "deleteRange")
      for (const [key] of fields.one.range(change[1])) fields.one.delete(key)
    else if (change[0] === "take")
      for (let i = 1; i <= change[2]; i++)
        for (const [key, value] of fields.one.range({ ...change[1], limit: 1 + (i % 2) })) {
          fields.writes += value.length
          fields.one.delete(key)
          if (i % change[3] === 0) set(key, 0)
        }
    else if (change[0] === "clear") fields.one.clear()
    else if (change[0] === "swap") [fields.one, fields.two] = [fields.two, fields.one]
    else fields.two = create()
}

/** Long keys make trees of three levels from a few hundred entries. */
function wide(number: number): TableKey {
  return ["w".repeat(400), number]
}

function overflow(depth: number): number {
  return overflow(depth + 1) + 1
}

function shelfWith(onError: "keep" | "rollback") {
  @Replicated({ name: "Shelf", version: 1, mode, onError })
  class Shelf {
    one = new Table<TableKey, string>()
    two = new Table<TableKey, string>()
    writes = 0

    @Command()
    change(changes: ReadonlyArray<Change>, ending: string, context: ActorContext): number {
      apply(this, changes, () => new Table<TableKey, string>())
      if (ending === "refuse") throw new ActorError("Refused")
      if (ending === "overflow") overflow(0)
      if (ending === "exceed") this.one.set(0, "x".repeat(70_000))
      if (ending === "delete") context.delete()
      return this.one.size
    }

    @Query()
    read(range: TableRange): unknown {
      return [this.one.size, this.one.range(range).toArray(), [...this.two]]
    }
  }
  return Shelf
}

const SHELVES = { keep: shelfWith("keep"), rollback: shelfWith("rollback") }

function compare(a: TableKey, b: TableKey): number {
  const [rankA = 0, rankB = 0] = [a, b].map((key) => ["number", "string", "object"].indexOf(typeof key))
  if (rankA !== rankB) return rankA - rankB
  if (typeof a === "number") return a - Number(b)
  if (typeof a === "string") return Buffer.compare(Buffer.from(a), Buffer.from(String(b)))
  const parts = b as ReadonlyArray<string | number>
  const orders = a.slice(0, parts.length).map((one, i) => compare(one, parts[i] ?? one))
  return orders.find((order) => order !== 0) ?? a.length - parts.length
}

function startsWith(key: TableKey, prefix: TableKey): boolean {
  if (typeof key === "string" && typeof prefix === "string") return key.startsWith(prefix)
  return (
    compare(Array.isArray(key) && Array.isArray(prefix) ? key.slice(0, prefix.length) : key, prefix) === 0
  )
}

class SortedMap implements Sorted {
  readonly entries: Map<string, readonly [TableKey, string]>

  constructor(from?: Sorted) {
    this.entries = new Map(from instanceof SortedMap ? from.entries : [])
  }

  get size(): number {
    return this.entries.size
  }

  get = (key: TableKey) => this.entries.get(JSON.stringify(key))?.[1]
  set = (key: TableKey, value: string) => this.entries.set(JSON.stringify(key), [key, value])
  delete = (key: TableKey) => this.entries.delete(JSON.stringify(key))
  clear = () => this.entries.clear()

  range({ gt, gte, lt, lte, prefix, reverse, limit }: TableRange = {}) {
    const within = ([key]: readonly [TableKey, string]): boolean =>
      (gt === undefined || compare(key, gt) > 0) &&
      (gte === undefined || compare(key, gte) >= 0) &&
      (lt === undefined || compare(key, lt) < 0) &&
      (lte === undefined || compare(key, lte) <= 0) &&
      (prefix === undefined || startsWith(key, prefix))
    const sorted = [...this.entries.values()].filter(within).toSorted(([a], [b]) => compare(a, b))
    return (reverse ? sorted.toReversed() : sorted).slice(0, limit)
  }
}

const emptyModel = (): Fields => ({ one: new SortedMap(), two: new SortedMap(), writes: 0 })

const part = fc.oneof(
  fc.constantFrom(-1e9, -1.5, -1, 0, 0.5, 1, 2, 256, 2 ** 53),
  fc.constantFrom("", "\0", "a", "a\0", "ab", "b", "é", "\uffff", "😀"),
)
const key = fc.oneof(part, fc.array(part, { maxLength: 2 }), fc.nat(300).map(wide))
const size = fc.constantFrom(0, 0, 100, 900, 5000)
const range = fc.record(
  { gt: key, gte: key, lt: key, lte: key, prefix: key, reverse: fc.boolean(), limit: fc.nat(200) },
  { requiredKeys: [] },
)
const span = fc
  .tuple(fc.nat(300), fc.nat(200))
  .map(([from, count]) => ({ gte: wide(from), lt: wide(from + count) }))
const change: fc.Arbitrary<Change> = fc.oneof(
  { weight: 8, arbitrary: fc.tuple(fc.constant("set" as const), key, size) },
  { weight: 5, arbitrary: fc.tuple(fc.constant("fill" as const), fc.nat(300), fc.nat(120), fc.nat(900)) },
  { weight: 4, arbitrary: fc.tuple(fc.constant("delete" as const), key) },
  { weight: 3, arbitrary: fc.tuple(fc.constant("deleteRange" as const), fc.oneof(range, span)) },
  {
    weight: 4,
    arbitrary: fc.tuple(fc.constant("take" as const), fc.oneof(range, span), fc.nat(30), fc.nat(9)),
  },
  { weight: 1, arbitrary: fc.tuple(fc.constantFrom("clear" as const, "swap" as const, "replace" as const)) },
)
const command = fc.record({
  changes: fc.array(change, { maxLength: 3 }),
  ending: fc.constantFrom(
    ...Array.from({ length: 16 }, () => "return"),
    "refuse",
    "refuse",
    "exceed",
    "overflow",
    "delete",
  ),
})
const step = fc.oneof(
  { weight: 6, arbitrary: fc.record({ commands: fc.array(command, { minLength: 1, maxLength: 3 }) }) },
  { weight: 2, arbitrary: fc.record({ read: fc.oneof(range, span) }) },
  { weight: 3, arbitrary: fc.record({ storage: fc.constantFrom("mark", "finish", "store", "restart") }) },
)

type Step = typeof step extends fc.Arbitrary<infer Value> ? Value : never

/** Returns the pages that the stored actor's tables reach, after checking that each tree counts its own. */
function reachablePages(disk: PagedStage["disk"]): ReadonlyArray<string> {
  const row = disk.get(actorRowId("Shelf", "a"))
  const contents = row && rowContentsOf(row)
  return tablesIn(contents && "fields" in contents ? contents.fields : {}).flatMap(
    ([
      ,
      {
        contents: { tree },
      },
    ]) => {
      const ids: Array<string> = []
      const read = (id: number, page: number): Buffer => {
        ids.push(actorRowId(PAGE_TYPE, pageKeyOf({ type: "Shelf", key: "a" }, id, page)))
        return asBuffer(disk.get(ids.at(-1)!)!)
      }
      if (tree !== undefined) scanTree(tree, { read }, ALL_KEYS, "forward").toArray()
      expect(ids).toHaveLength(tree?.pageCount ?? 0)
      return ids
    },
  )
}

function expectNoLeak({ disk }: PagedStage): void {
  const pages = [...disk.keys()].filter((id) => id.includes(PAGE_TYPE))
  expect(pages.toSorted()).toEqual(reachablePages(disk).toSorted())
}

function expectedRead({ one, two }: Fields, options: TableRange): unknown {
  return [one.size, one.range(options), two.range()]
}

/** Runs each step on a stage and on the model, and compares them. */
class Trial {
  readonly #stage: PagedStage
  readonly #onError: keyof typeof SHELVES
  #model = emptyModel()
  /** The model at the start of the checkpoint in progress. */
  #marked: Fields | undefined

  constructor(stage: PagedStage, onError: keyof typeof SHELVES) {
    this.#stage = stage
    this.#onError = onError
  }

  take(next: Step): void {
    const stage = this.#stage
    if ("read" in next) this.#read(next.read)
    else if ("commands" in next) this.#execute(next.commands)
    else if (next.storage === "mark" && stage instanceof StateMachineStage) {
      stage.mark()
      this.#marked = this.#model
    } else if (next.storage === "finish" && stage instanceof StateMachineStage && this.#marked)
      this.#finish(stage, this.#marked)
    else {
      stage[next.storage === "restart" ? "restart" : "store"]()
      this.#marked = undefined
      expectNoLeak(stage)
    }
  }

  #read(options: TableRange): void {
    expect(this.#stage.value("read", options)).toEqual(expectedRead(this.#model, options))
  }

  #execute(commands: Extract<Step, { commands: unknown }>["commands"]): void {
    const calls = commands.map(({ changes, ending }) => ({ member: "change", args: [changes, ending] }))
    const sizes = commands.map(({ changes, ending }) => {
      const { one, two, writes } = this.#model
      const draft = { writes, one: new SortedMap(one), two: new SortedMap(two) }
      apply(draft, changes, () => new SortedMap())
      if (ending === "delete") this.#model = emptyModel()
      else if (ending === "return" || (ending === "refuse" && this.#onError === "keep")) this.#model = draft
      return (ending === "return" || ending === "delete") && draft.one.size
    })
    expect(this.#stage.batch(calls).map((outcome) => outcome._tag === "Returned" && outcome.value)).toEqual(
      sizes,
    )
  }

  #finish(stage: StateMachineStage, marked: Fields): void {
    stage.finishCheckpoint()
    expectNoLeak(stage)
    const restored = new StateMachineStage(SHELVES[this.#onError])
    for (const [id, row] of stage.disk) restored.disk.set(id, row)
    expect(restored.value("read", {})).toEqual(expectedRead(marked, {}))
  }
}

describe.each(STAGES)("the tables at %s", (_, create) => {
  it.each(["keep", "rollback"] as const)(
    "behave like sorted maps and leak no page, with onError: %s",
    async (onError) => {
      const steps = fc.array(step, { minLength: 10, maxLength: 40, size: "max" })
      const check = (given: ReadonlyArray<Step>): void => {
        const stage = create(SHELVES[onError])
        const trial = new Trial(stage, onError)
        for (const next of [...given, { storage: "restart" }, { read: {} }] as const) trial.take(next)
        stage.value("change", [], "delete")
        expect(stage.pages()).toEqual([])
      }
      await fc.assert(fc.property(steps, check), { numRuns: runs(150, 4) })
    },
  )
})
