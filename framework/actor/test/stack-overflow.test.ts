import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { mode, returned, Stage } from "./stage.ts"

function driveWith(onError: "keep" | "rollback") {
  @Replicated({ name: "Drive", version: 1, mode, onError })
  class Drive {
    visits = 0
    notes: Array<unknown> = []
    alias: unknown = null

    @Command()
    note(text: string, context: ActorContext): void {
      this.notes.push([text, context.id, context.now, context.uuid(), Math.random()])
      if (text === "fail") throw new ActorError("Failed")
    }

    @Command()
    scan(how: string): void {
      try {
        this.#visit(how)
      } catch (cause) {
        // A `using` declaration whose disposal fails adds one of these for each frame.
        const suppress = (earlier: unknown) => new SuppressedError(new Error("not disposed"), earlier)
        if (how === "disposing") throw Array.from({ length: 100 }).reduce(suppress, cause)
        throw how === "wrapped" ? new Error("the scan failed", { cause }) : cause
      }
    }

    @Query()
    peek(): void {
      this.#visit("")
    }

    @Command()
    spoil(how: string): void {
      this.alias = how === "alias" ? this.notes : () => how
    }

    @Command()
    remove(context: ActorContext): void {
      context.delete()
    }

    @Query()
    read(): unknown {
      return [this.visits, this.notes, this.alias === this.notes]
    }

    #visit(how: string): void {
      if (++this.visits === 100 && how === "violating")
        try {
          process.uptime()
        } catch {
          // The overflow must win over this violation.
        }
      this.#visit(how)
    }
  }
  return Drive
}

const OVERFLOW = { _tag: "Threw", code: "RangeError", data: null }

describe.each([
  ["guarded", "keep"],
  ["guarded", "rollback"],
  ["checked", "keep"],
] as const)("in %s mode with onError %s, a stack overflow", (determinism, onError) => {
  const Drive = driveWith(onError)

  it.each([["scan", ""], ["scan", "wrapped"], ["scan", "violating"], ["scan", "disposing"], ["peek"]])(
    "in %s %s leaves the state of the earlier calls",
    (member, ...args) => {
      const stage = new Stage(determinism, Drive)
      for (let round = 0; round < 2; round++) {
        for (const text of ["first", "fail", "last"]) {
          stage.call(Drive, "note", text)
          stage.callKey(Drive, "bob", "note", text)
        }
        const before = stage.digest
        for (let i = 0; i < 2; i++) expect(stage.call(Drive, member, ...args)).toMatchObject(OVERFLOW)
        expect(stage.digest).toBe(before)
      }
    },
  )

  it("creates no actor", () => {
    const stage = new Stage(determinism, Drive)
    stage.call(Drive, "scan", "")
    expect(stage.actors.size).toBe(0)
  })
})

describe("with the default onError, a stack overflow", () => {
  const Drive = driveWith("keep")

  it.each<[string, (stage: Stage) => unknown]>([
    ["a checkpoint", (stage) => stage.takeChanges(2)],
    ["the journal has aged", (stage) => stage.pass(60_000)],
    [
      "the journal has filled up",
      (stage) => [1, 2, 3].map(() => stage.callKey(Drive, "bob", "note", "x".repeat(600_000))),
    ],
    ["a deletion", (stage) => stage.call(Drive, "remove")],
    [
      "two fields have come to share an object",
      (stage) => [stage.call(Drive, "spoil", "alias"), stage.pass(60_000)],
    ],
  ])("is undone after %s", (_, between) => {
    const stage = new Stage("guarded", Drive)
    stage.noteChanges()
    stage.call(Drive, "note", "before")
    between(stage)
    stage.call(Drive, "note", "after")
    const before = stage.call(Drive, "read")
    expect(stage.call(Drive, "scan", "")).toMatchObject(OVERFLOW)
    expect(stage.call(Drive, "read")).toEqual(before)
    expect(before).toEqual(returned([0, expect.any(Array), expect.any(Boolean)]))
  })

  it("freezes an actor whose earlier state could not be copied, under rules 4", () => {
    const stage = new Stage("guarded", Drive)
    stage.semantics = 4
    stage.call(Drive, "spoil", "function")
    stage.pass(60_000)
    stage.call(Drive, "scan", "")
    expect(stage.call(Drive, "read")).toMatchObject({ reason: "StateUnsupported" })
  })

  it("keeps its changes under rules 3", () => {
    const stage = Object.assign(new Stage("guarded", Drive), { semantics: 3 })
    expect(stage.call(Drive, "scan", "")).toMatchObject(OVERFLOW)
    expect(stage.call(Drive, "read")).not.toEqual(returned([0, [], false]))
  })
})
