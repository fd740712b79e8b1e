import {
  actorRowId,
  Command,
  type EntriesCall,
  MALFORMED_CALL,
  type OperatorCall,
  Query,
  type ReadState,
  Replicated,
  rescueCallsOf,
  rescuedRowOf,
  rowContentsOf,
  STATE_METHOD,
} from "@lockstep/actor"
import { decodeState, encode, encodeState, NO_VALUES, OpaqueValue, Table } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { type PagedStage, PrimaryStage, STAGES, StateMachineStage } from "./paged-stage.ts"
import { mode } from "./stage.ts"

const migrations = {
  1: ({ lines }: { lines: Array<string> }) => ({ lines: new Table(lines.entries()), balance: 0 }),
}

@Replicated({ name: "Account", version: 2, mode, migrations })
class Account {
  lines = new Table<number, unknown>()
  balance = 0

  @Query()
  all(): Array<unknown> {
    return [...this.lines].map(([, line]) => line)
  }
}

@Replicated({ name: "Plain", version: 1, mode })
class Plain {
  lines: unknown = null

  @Command()
  touch(): void {}
}

const LINES = Array.from({ length: 500 }, (_, i) => `the line with the number ${i}`)
const EMPTY = encodeState({ lines: new Table(), balance: 0 })

function entries(values: ReadonlyArray<unknown>, how: EntriesCall[3], table = "lines"): EntriesCall {
  return ["entries", values.map((value, i) => [table, i, encode(value, "value", NO_VALUES.wire)]), 2, how]
}

/** Returns the result, or the detail of the refusal. */
function operate(stage: PagedStage, call: OperatorCall): unknown {
  stage.client = "_operator--rqhmv_0"
  const outcome = stage.call(STATE_METHOD.name, ...call)
  stage.client = "shop--rqhmv_0"
  return outcome._tag === "Refused" ? outcome.detail : Reflect.get(outcome, "value")
}

/** Returns the stored fields of a paged actor, whose table points to its pages. */
function storedFields(): object {
  const stage = new PrimaryStage(Account)
  for (const call of [["create", EMPTY, 2], entries(LINES, "create")] as const) operate(stage, call)
  return Reflect.get(rowContentsOf(stage.disk.get(actorRowId("Account", "a"))!), "fields")
}

describe.each(STAGES)("the operator's calls to an actor with a table, at %s", (_, create) => {
  function filled(): PagedStage {
    const stage = create(Account)
    expect(operate(stage, ["create", EMPTY, 2])).toBe("created")
    expect(operate(stage, entries(LINES, "create"))).toBe("changed")
    stage.restart()
    return stage
  }

  it("add the missing entries, and replace the others only when told to", () => {
    const stage = filled()
    expect(stage.pages().length).toBeGreaterThan(2)
    expect(operate(stage, ["create", EMPTY, 2])).toBe("unchanged")
    expect(operate(stage, entries(LINES, "create"))).toBe("unchanged")
    expect(operate(stage, entries(["other"], "create"))).toBe("kept")
    expect(operate(stage, entries([...LINES.with(0, "other"), "last"], "create"))).toBe("merged")
    expect(stage.value("all")).toEqual([...LINES, "last"])
    expect(operate(stage, entries(["other"], "overwrite"))).toBe("changed")
    expect(stage.value("all")).toEqual([...LINES.with(0, "other"), "last"])
  })

  it("continue a whole table only if it holds exactly the earlier entries", () => {
    const stage = filled()
    const whole = (lines: ReadonlyArray<readonly [number, string]>) => {
      const all = lines.map(([key, line], i) => ["lines", key, encode(line), i] as const)
      return operate(stage, ["entries", all, 2, "create", new Map([["lines", all.length]])])
    }
    const lines = [...LINES.entries(), [500, "last"] as const]
    for (const other of [[], lines.slice(1), [[-1, "first"] as const, ...lines], lines.with(7, [7, "other"])])
      expect(whole(other)).toBe("kept")
    expect([whole(lines), whole(lines), stage.value("all")]).toEqual([
      "changed",
      "unchanged",
      [...LINES, "last"],
    ])
  })

  it("delete the pages of a table that they overwrite, and of no other", () => {
    const stage = filled()
    expect(operate(stage, ["overwrite", encodeState({ balance: 1 }), 0])).toBe("changed")
    stage.restart()
    expect(stage.value("all")).toEqual(LINES)
    expect(operate(stage, ["overwrite", EMPTY, 2])).toBe("changed")
    expect([stage.value("all"), stage.pages()]).toEqual([[], []])
  })

  it("set no entry of a chunk that has a bad one", () => {
    const stage = filled()
    for (const how of ["check", "overwrite"] as const) {
      expect(operate(stage, entries(["new", "x".repeat(70_000)], how))).toMatch(/exceeds the limit/)
      expect(operate(stage, entries(["new", new OpaqueValue("Money", 1)], how))).toMatch(/no value class/)
      expect(operate(stage, ["entries", [["lines", Number.NaN, encode(1)]], 2, how])).toMatch(/key must be/)
      expect(operate(stage, ["entries", [], 1, how])).toMatch(/has version 2/)
    }
    expect(operate(stage, entries(["new"], "overwrite", "balance"))).toMatch(/no table balance/)
    expect(operate(stage, entries(["new"], "check"))).toBe(null)
    expect(stage.value("all")).toEqual(LINES)
    expect(operate(create(Account), entries(["new"], "create"))).toMatch(/does not exist/)
  })

  it("give no answer if a page is damaged", () => {
    const stage = filled()
    stage.isDamaged = true
    expect(() => operate(stage, entries(["new"], "overwrite"))).toThrow(/damaged/)
  })

  it("migrate an array into pages, and recognise a repetition", () => {
    const [stage, old] = [create(Account), encodeState({ lines: LINES })]
    expect([operate(stage, ["create", old, 1]), stage.pages().length > 2]).toEqual(["created", true])
    expect(operate(stage, ["create", old, 1])).toBe("unchanged")
    expect(operate(stage, ["create", encodeState({ lines: ["other"] }), 1])).toBe("kept")
    expect(stage.value("all")).toEqual(LINES)
  })

  it("neither show nor replace it in an edit", () => {
    const stage = filled()
    const read = () => operate(stage, ["read"]) as ReadState // the actor exists
    expect([decodeState(read().state), read().tables]).toEqual([{ balance: 0 }, ["lines"]])
    expect(operate(stage, ["edit", EMPTY, 2, read().digest])).toMatch(/edit cannot change the table lines/)
    expect(operate(stage, ["edit", encodeState({ balance: 5 }), 2, read().digest])).toBe("changed")
    stage.restart()
    expect(stage.value("all")).toEqual(LINES)
    expect(operate(stage, ["create", encodeState({ lines: new Table(), balance: 5 }), 2])).toBe("unchanged")
  })

  it("refuse a pointer to pages, a plain value for a table, and a table for a class without any", () => {
    const [stage, pointing] = [filled(), encodeState(storedFields())]
    for (const action of ["check", "create", "overwrite"] as const) {
      for (const version of [0, 1, 2])
        expect(operate(stage, [action, pointing, version])).toMatch(/points to pages/)
      expect(operate(stage, [action, encodeState({ lines: [] }), 0])).toBe("lines must be a Table")
      const opaque = encodeState({ lines: new Table([[1, new OpaqueValue("Money", 1)]]) })
      expect(operate(stage, [action, opaque, 0])).toMatch(/no value class/)
      expect(operate(create(Plain), [action, EMPTY, 0])).toMatch(/class has no tables/)
    }
    expect(operate(stage, ["overwrite", encodeState({ balance: 1 }), 2])).toMatch(/lines must stay a Table/)
    expect(operate(create(Plain), entries([1], "create"))).toMatch(/class has no tables/)
    expect(stage.value("all")).toEqual(LINES)
  })
})

it("refuses a rescued row that points to pages", () => {
  const stage = new StateMachineStage(Account)
  stage.disk.set(actorRowId("Account", "a"), Buffer.from("\x01\x01\x06a hole", "latin1"))
  stage.restart()
  const rescue = (version: number, fields: object) =>
    rescueCallsOf(rescuedRowOf(version, fields, Buffer.of()), 1e6)
      .map((call) => operate(stage, call))
      .at(-1)
  expect(rescue(2, storedFields())).toMatch(/points to pages/)
  expect(rescue(2, { lines: [], balance: 0 })).toBe("lines must be a Table")
  expect([rescue(1, { lines: LINES }), stage.value("all")]).toEqual(["changed", LINES])
})

it("takes entries for malformed under execution rules 4, as Lockstep 0.2.0 does", () => {
  const stage = new StateMachineStage(Plain)
  stage.stage.semantics = 4
  expect(operate(stage, entries([1], "create"))).toBe(MALFORMED_CALL)
})
