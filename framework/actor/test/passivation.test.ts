import { type ActorRowSource, type ChangeTracker, Command, Query, Replicated } from "@lockstep/actor"
import { Malformed, type Outcome } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { mode, Stage } from "./stage.ts"

@Replicated({ name: "Notes", version: 1, mode })
class Notes {
  readonly lines: Array<string> = []
  readonly seen = new Map<string, number>()

  @Command()
  add(line: string): number {
    this.seen.set(line, this.lines.push(line))
    return this.lines.length
  }

  @Query()
  all(): ReadonlyArray<string> {
    return this.lines
  }
}

/** A stage that evicts actors as early as possible. */
class Forgetful {
  readonly stage = new Stage("guarded", Notes)
  readonly rows = new Map<string, Uint8Array>()
  readonly #changes: ChangeTracker
  #seq = 0

  constructor(bytesMax: number) {
    const shelf: ActorRowSource = {
      read: (type, key) => this.rows.get(`${type}/${key}`),
      rows: () =>
        [...this.rows].map(([id, bytes]) => ({ type: "Notes", key: id.slice("Notes/".length), bytes })),
    }
    this.#changes = this.stage.noteChanges({ rowSource: shelf, bytesMax })
  }

  readonly rest = (): void => this.#changes.deactivateTouched()

  checkpoint(): void {
    for (const { type, key, bytes } of this.stage.takeChanges(++this.#seq))
      this.rows.set(`${type}/${key}`, bytes)
    this.stage.actors.evictCheckpointed(this.#seq)
  }
}

type Asked = { readonly key: string } & (
  | { readonly do: "add"; readonly line: string }
  | { readonly do: "all" }
)
const key = fc.constantFrom("a", "b", "c", "d", "e")
const step = fc.oneof(
  fc.record({ do: fc.constant("add" as const), key, line: fc.string({ maxLength: 5 }) }),
  fc.record({ do: fc.constant("all" as const), key }),
  fc.constant({ do: "checkpoint" as const }),
  fc.constant({ do: "rest" as const }),
)

describe("an evicted actor", () => {
  it("behaves like a resident one, for any sequence of commands and checkpoints", async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), fc.constantFrom(0, 1500, 1e9), (steps, bytesMax) => {
        const forgetful = new Forgetful(bytesMax)
        const plain = new Stage("guarded", Notes)
        const ask = (stage: Stage, next: Asked): Outcome =>
          stage.callKey(Notes, next.key, next.do, ...(next.do === "add" ? [next.line] : []))
        const outcomes = steps.map((next) =>
          "key" in next ? ask(forgetful.stage, next) : forgetful[next.do](),
        )
        expect(outcomes).toEqual(steps.map((next) => ("key" in next ? ask(plain, next) : undefined)))
        expect(forgetful.stage.actors.size).toBe(plain.actors.size)
        expect(forgetful.stage.digest).toBe(plain.digest)
      }),
    )
  })

  it("leaves memory, and is reloaded when a command needs it", () => {
    const forgetful = new Forgetful(0)
    for (let i = 0; i < 50; i++) forgetful.stage.callKey(Notes, `key ${i}`, "add", "line")
    expect(forgetful.stage.actors.resident).toBe(50)
    forgetful.checkpoint()
    expect(forgetful.stage.actors.resident).toBe(0)
    forgetful.stage.callKey(Notes, "key 7", "all")
    expect([forgetful.stage.actors.resident, forgetful.stage.actors.size]).toEqual([1, 50])
  })

  it("loses no changes made after the checkpoint", () => {
    const forgetful = new Forgetful(0)
    forgetful.stage.callKey(Notes, "a", "add", "one")
    for (const { type, key: name, bytes } of forgetful.stage.takeChanges(1))
      forgetful.rows.set(`${type}/${name}`, bytes)
    forgetful.stage.callKey(Notes, "a", "add", "two")
    forgetful.stage.actors.evictCheckpointed(1)
    expect(forgetful.stage.callKey(Notes, "a", "all")).toEqual({
      _tag: "Returned",
      value: ["one", "two"],
    })
  })

  it("is in the next checkpoint unchanged if it was deactivated earlier", () => {
    const [forgetful, plain] = [new Forgetful(0), new Forgetful(0)]
    for (const { stage } of [forgetful, plain]) stage.callKey(Notes, "a", "add", "one")
    forgetful.rest()
    for (const each of [forgetful, plain]) each.checkpoint()
    expect(forgetful.rows).toEqual(plain.rows)
  })

  it("is not recreated empty if its row is damaged: the command is not executed", () => {
    const stage = new Stage("guarded", Notes)
    const read = (): never => {
      throw new Malformed("damaged")
    }
    stage.noteChanges({ rowSource: { read, rows: () => [] }, bytesMax: 0 })
    expect(() => stage.callKey(Notes, "a", "add", "one")).toThrow(Malformed)
  })
})
