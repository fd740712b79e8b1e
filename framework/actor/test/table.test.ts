import {
  type ActorContext,
  Command,
  defineActor,
  type ExecutionResult,
  type Migrations,
  Query,
  Replicated,
} from "@lockstep/actor"
import { ActorError, decodeOutcomes, Malformed, Table, valueClass } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { type PagedStage, PrimaryStage, STAGES, StateMachineStage } from "./paged-stage.ts"
import { mode, returned } from "./stage.ts"

class Money {
  readonly cents: number
  constructor(cents: number) {
    this.cents = cents
  }
}
const money = valueClass(Money, {
  name: "Money",
  encode: ({ cents }) => cents,
  decode: (cents) => new Money(cents),
})
class Undeclared {
  kind = "other"
}
valueClass(Undeclared, { name: "Undeclared", encode: () => 0, decode: () => new Undeclared() })

/** The code that the next `run` executes, in place of many methods. */
let code: (self: Book, context: ActorContext) => unknown

@Replicated({ name: "Book", version: 1, mode, values: [money] })
class Book {
  lines = new Table<number, unknown>()
  balance = new Money(0)
  other: unknown = null
  many: Array<unknown> = []

  @Command()
  fill(from: number, count: number, size: number): number {
    for (let i = from; i < from + count; i++) this.lines.set(i, `line ${i};`.padEnd(size))
    return this.lines.size
  }

  @Command()
  run(context: ActorContext): unknown {
    return code(this, context)
  }

  @Command()
  overwrite(step: number, offset: number): void {
    for (let i = offset; i < this.lines.size; i += step) this.lines.set(i, "new")
  }

  @Query()
  line(key: number): unknown {
    try {
      return this.lines.get(key)
    } catch {
      return "caught"
    }
  }
}

function run(stage: PagedStage, given: typeof code) {
  code = given
  return stage.call("run")
}

const refusal = (detail: RegExp) => ({
  _tag: "Refused",
  reason: "StateUnsupported",
  detail: expect.stringMatching(detail),
})

function bookWith<Fields extends object>(version: number, create: () => Fields, migrations: Migrations) {
  @Replicated({ name: "Book", version, mode, migrations })
  class Next {
    constructor() {
      Object.assign(this, create())
    }

    @Command()
    entries(field: string): unknown {
      return Array.from(Reflect.get(Object(this), field))
    }
  }
  return Next
}

describe.each(STAGES)("a table at %s", (_, create) => {
  const filled = (count = 200, size = 100): PagedStage => {
    const stage = create(Book)
    stage.value("fill", 0, count, size)
    stage.restart()
    return stage
  }

  it("has no pages while it is small", () => {
    expect(filled(10, 20).pages()).toEqual([])
  })

  it("reads one page per level for an entry, and none for an append", () => {
    const stage = filled(20_000)
    stage.value("fill", 20_000, 1, 10)
    expect(stage.reads).toEqual([])
    expect(stage.value("line", 7000)).toMatch("line 7000;")
    expect(new Set(stage.reads).size).toBe(3)
  })

  it("leaves a replaced or deleted entry in no row", () => {
    const stage = filled()
    expect([stage.holds("line 0;"), stage.holds("line 99;")]).toEqual([true, true])
    run(stage, ({ lines }) => lines.set(0, "x").delete(99))
    expect([stage.holds("line 0;"), stage.holds("line 99;")]).toEqual([false, false])
  })

  it("holds the class's values, also if a command has created it, and no others", () => {
    const stage = filled()
    run(stage, (self) => void (self.lines = new Table([[1, new Money(5)]])))
    stage.restart()
    expect(run(stage, ({ lines }) => lines.get(1) instanceof Money)).toEqual(returned(true))
    expect(run(stage, () => new Table([[1, new Undeclared()]]).size)).toMatchObject(
      refusal(/instance of Undeclared/),
    )
  })

  it("undoes a call whose write is refused, even with onError: keep, unless the call catches the error", () => {
    const stage = filled()
    const tooLarge = (self: Book): unknown => self.lines.set(0, "kept?").set(1, "x".repeat(70_000))
    expect(run(stage, tooLarge)).toMatchObject(
      refusal(/undone: a table's value exceeds the limit of 65536 bytes/),
    )
    expect(stage.value("line", 0)).toMatch("line 0;")
    run(stage, (self) => {
      try {
        tooLarge(self)
      } catch {}
    })
    expect(stage.value("line", 0)).toBe("kept?")
  })

  it("refuses a call that writes more than 16 MiB", () => {
    const stage = filled()
    expect(stage.call("fill", 200, 300, 60_000)).toMatchObject(refusal(/one call can write 16777216 bytes/))
    expect(stage.value("fill", 200, 1, 60_000)).toBe(201)
  })

  it("refuses a table outside a field of its own", () => {
    const stage = filled()
    expect(run(stage, (self) => void (self.other = self.lines))).toMatchObject(
      refusal(/another field holds too/),
    )
    expect(run(stage, (self) => void (self.other = { in: self.lines }))).toMatchObject(
      refusal(/other\.in is a Table/),
    )
    run(stage, (self) => void (self.many = Array.from({ length: 1000 }, () => 0)))
    stage.store() // a replay would run other code
    stage.value("line", 0) // marks the large field
    const hide = (self: Book): void => {
      self.many.push(self.lines)
      self.lines = new Table()
    }
    expect(run(stage, hide)).toMatchObject(refusal(/many\[1000\] is a Table/))
    expect(run(stage, (self) => self.lines)).toMatchObject({ reason: "ResultUnsupported" })
    expect(stage.value("line", 7)).toMatch("line 7;")
  })

  it("stops a table that code has kept from an earlier call", () => {
    const stage = filled()
    let kept!: Book["lines"]
    run(stage, (self) => void (kept = self.lines))
    stage.restart()
    run(stage, (self) => self.lines.delete(5))
    expect(() => kept.get(5)).toThrow("only during a call of its actor")
    expect(run(stage, (self) => void (self.lines = kept))).toMatchObject(refusal(/of an earlier call/))
  })

  it("stops even a small table and its ranges between the calls of its actor", () => {
    const stage = create(Book)
    let [kept, range] = [new Table<number, unknown>(), new Table().range()]
    run(stage, (self) => {
      self.lines = new Table([[1, "own"]])
      if (kept.size === 0) kept = self.lines // and not the copy that checks determinism
    })
    expect(() => kept.set(2, "leaked")).toThrow("only during a call of its actor")
    run(stage, ({ lines }) => void (range = lines.range()))
    expect(() => range.next()).toThrow("only during a call of its actor")
    expect(stage.value("line", 2)).toBeUndefined()
  })

  it("stays in its field", () => {
    const stage = filled()
    for (const replace of [structuredClone, () => null]) {
      const outcome = run(stage, (self) => void Reflect.set(self, "lines", replace(self.lines)))
      expect(outcome).toMatchObject(refusal(/state\.lines must stay a Table/))
    }
    expect(run(stage, ({ lines }) => lines.range())).toMatchObject({
      detail: expect.stringMatching(/iterator: call its toArray/),
    })
    expect(stage.value("line", 7)).toMatch("line 7;")
  })

  it("fails the replica if a page is damaged, even if the method catches the error", () => {
    const stage = filled()
    stage.isDamaged = true
    expect(() => stage.call("line", 7)).toThrow(Malformed)
  })

  it("goes with its actor", () => {
    const stage = filled()
    run(stage, (_self, context) => context.delete())
    stage.store()
    expect([...stage.disk.keys()]).toEqual([])
  })

  describe("in a migration", () => {
    const lines = () => ({ lines: new Table() })

    it("comes from an array, and has pages at once", () => {
      const stage = create(
        bookWith(1, () => ({ lines: Array.from({ length: 999 }, (_one, i) => `l${i}`) }), {}),
      )
      stage.value("entries", "lines")
      stage.restart(bookWith(2, lines, { 1: (old) => ({ lines: new Table(old["lines"].entries()) }) }))
      expect(stage.value("entries", "lines")).toContainEqual([998, "l998"])
      expect(stage.pages().length).toBeGreaterThan(3)
    })

    it("keeps its pages under a new name, and loses them when it is dropped", () => {
      const stage = filled()
      const [pages, rename] = [stage.pages(), { 1: (old: Book) => ({ entries2: old.lines }) }]
      stage.restart(bookWith(2, () => ({ entries2: new Table() }), rename))
      expect(stage.value("entries", "entries2")).toHaveLength(200)
      expect(stage.pages()).toEqual(pages)
      stage.restart(bookWith(3, () => ({ list: [] }), { ...rename, 2: () => ({ list: [] }) }))
      stage.value("entries", "list")
      expect(stage.pages()).toEqual([])
    })

    it("cannot be read, however small it is, and waits for a corrected migration", () => {
      for (const stage of [filled(1), filled()]) {
        stage.restart(bookWith(2, lines, { 1: (old: Book) => ({ lines: new Table(old.lines) }) }))
        expect(stage.call("entries", "lines")).toMatchObject(refusal(/threw TypeError/))
        stage.restart(bookWith(2, lines, { 1: (old: Book) => ({ lines: old.lines, count: old.lines.size }) }))
        expect(stage.call("entries", "lines")).toMatchObject(refusal(/threw TypeError/))
        stage.restart(
          bookWith(2, () => ({ list: [] }), { 1: (old: Book) => ({ list: [], lines: old.lines }) }),
        )
        expect(stage.call("entries", "list")).toMatchObject(refusal(/kept the Table lines/))
        stage.restart(bookWith(2, lines, { 1: (old: Book) => structuredClone({ lines: old.lines }) }))
        expect(stage.call("entries", "lines")).toMatchObject(refusal(/state\.lines must stay a Table/))
        stage.restart(bookWith(2, lines, { 1: (old: Book) => ({ lines: old.lines }) }))
        expect(stage.value("entries", "lines")).toContainEqual([0, expect.stringMatching("line 0;")])
      }
    })
  })
})

describe("a class", () => {
  it("without a table in its constructor cannot gain one in a command", () => {
    @Replicated({ name: "Late", version: 1, mode })
    class Late {
      lines: unknown = null

      @Command()
      begin(): void {
        this.lines = new Table()
      }
    }
    for (const [, create] of STAGES)
      expect(create(Late).call("begin")).toMatchObject(refusal(/whose constructor creates one/))
  })

  it("cannot share one table among its actors", () => {
    const shared = new Table()
    expect(() => defineActor(bookWith(1, () => ({ lines: shared }), {}))).toThrow(
      /all instances share the object at state\.lines/,
    )
  })
})

describe("a state machine", () => {
  it("refuses a call that changes more than 8,192 pages", () => {
    const stage = new StateMachineStage(Book)
    for (let i = 0; i < 3; i++) stage.value("fill", 3000 * i, 3000, 2100)
    expect(stage.call("overwrite", 1, 0)).toMatchObject(refusal(/one call can change 8192 pages/))
    expect(stage.call("overwrite", 2, 0)).toEqual(returned(undefined))
  })

  it("counts no page as an actor", () => {
    const stage = new StateMachineStage(Book)
    stage.value("fill", 0, 200, 100)
    const { actors } = stage.stage
    expect([actors.size, actors.resident, [...actors.types()]]).toEqual([1, 1, ["Book"]])
    stage.restart()
    expect(stage.stage.actors.size).toBe(1)
  })
})

describe("a primary", () => {
  it("postpones the rest of a batch that has changed many pages", () => {
    const stage = new PrimaryStage(Book)
    stage.value("fill", 0, 3000, 2100)
    const outcomes = stage.batch([0, 1, 2].map((offset) => ({ member: "overwrite", args: [4, offset] })))
    expect(outcomes.map((one) => ("reason" in one ? one.reason : one._tag))).toEqual([
      "Returned",
      "Returned",
      "Postponed",
    ])
  })

  it("lets an asynchronous command use its table across waits, and reports damage that it meets", async () => {
    const stage = new PrimaryStage(Book)
    stage.value("fill", 0, 200, 100)
    code = async ({ lines }) => {
      await Promise.resolve()
      try {
        return lines.set(3, "later").get(4)
      } catch {
        throw new ActorError("Caught")
      }
    }
    const call = () => new Promise<ExecutionResult>((resolve) => stage.run([{ member: "run" }], resolve))
    expect(decodeOutcomes((await call()).outcomes, 1)).toEqual([returned(expect.stringMatching("line 4;"))])
    expect(stage.value("line", 3)).toBe("later")
    stage.isDamaged = true
    expect(await call()).toMatchObject({ rows: [], failure: { error: expect.any(Malformed) } })
  })
})

describe("a range's `limit` of null", () => {
  const page = (stage: PagedStage) => {
    stage.value("fill", 0, 2, 0)
    code = (self) => self.lines.range({ limit: null as never }).toArray()
    return stage.call("run")
  }

  it.each(STAGES)("is refused at %s, and does not look like the end of the table", (_, create) => {
    expect(page(create(Book))).toMatchObject({ code: "RangeError" })
  })

  it("gives an empty page under execution rules 5", () => {
    const stage = new StateMachineStage(Book)
    stage.stage.semantics = 5
    expect(page(stage)).toEqual(returned([]))
  })
})
