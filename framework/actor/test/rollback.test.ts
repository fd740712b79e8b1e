import { type ActorContext, Command, defineActor, Query, Replicated } from "@lockstep/actor"
import { ActorError, encode, LEGACY_SEMANTICS_VERSION } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { Savepoints } from "../src/savepoints.ts"
import { mode, returned, Stage } from "./stage.ts"

class Items {
  items: Array<{ n: number; id: string }> = []
  last: object | undefined = undefined

  @Command({ args: [z.int().nonnegative()] })
  add(n: number, context: ActorContext): number {
    this.items.push({ n, id: context.uuid() })
    if (n === 0) throw new ActorError("Zero")
    if (n === 1) process.uptime()
    return this.items.length
  }

  /** Leaves a state that cannot be encoded until a checkpoint repairs it. */
  @Command()
  alias(): void {
    this.last = this.items.at(-1)
  }

  @Query()
  count(): number {
    return this.items.length
  }
}

@Replicated({ name: "Items", version: 1, mode, onError: "rollback" })
class Atomic extends Items {
  @Query({ allow: ["office"] })
  secret(): void {}
}

@Replicated({ name: "Items", version: 1, mode })
class Plain extends Items {}

describe("rollback", () => {
  it.each(["guarded", "checked"] as const)(
    "leaves the same state as if the failed commands had never run (%s)",
    async (determinism) => {
      const step = fc.oneof(
        { arbitrary: fc.nat(30), weight: 30 },
        fc.constantFrom("alias", "checkpoint", "rest"),
      )
      const property = fc.property(fc.array(step, { maxLength: 150, size: "max" }), (steps) => {
        const [atomic, plain] = [new Stage(determinism, Atomic), new Stage(determinism, Plain)]
        const [changes] = [atomic.noteChanges(), plain.noteChanges()]
        const [got, wanted] = [[], []] as [Array<unknown>, Array<unknown>]
        for (const [seq, each] of [...steps, "checkpoint"].entries()) {
          const run = (stage: Stage): unknown => {
            if (each === "checkpoint") return stage.takeChanges(seq)
            return each === "alias" ? stage.call(Plain, each) : stage.call(Plain, "add", each)
          }
          if (each === "rest") changes.deactivateTouched()
          else if (each === 0 || each === 1) {
            run(atomic)
            plain.call(Plain, "count")
          } else {
            got.push(run(atomic))
            wanted.push(run(plain))
          }
        }
        expect(got).toEqual(wanted)
      })
      await fc.assert(property, { numRuns: 20 })
    },
  )

  it("replays outcome format 2 only for clients that support it, also for a stored idempotent outcome", () => {
    const stage = new Stage("guarded", Atomic)
    const calls = () => [
      stage.send(Atomic, "a", "add", encode({ args: [0], key: "k" })),
      stage.call(Atomic, "secret"),
    ]
    stage.semantics = 5
    stage.client = "c1_0"
    expect(calls()).toMatchObject([{ code: "Zero", isUndone: true }, { reason: "Forbidden" }])
    stage.client = "c1-0"
    expect(calls()).toEqual([
      { _tag: "Threw", code: "Zero", data: undefined },
      {
        _tag: "Refused",
        reason: "InvalidArgument",
        detail: expect.stringContaining("the group is not signed"),
      },
    ])
  })
})

describe("a log entry from an earlier release", () => {
  it("is replayed with the semantics of that release", () => {
    const stage = new Stage("guarded", Plain)
    stage.semantics = LEGACY_SEMANTICS_VERSION
    stage.callKey(Plain, "read", "count")
    expect(stage.actors.size).toBe(1)
    for (let i = 0; i < 2; i++) stage.send(Plain, "alice", "add", encode({ args: [1], key: "k" }))
    expect(stage.call(Plain, "add", -5)).toEqual(returned(3))
  })
})

describe("a primary's savepoint", () => {
  const stateOf = () => ({
    map: new Map([["a", { set: new Set([1]) }]]),
    at: new Date(1),
    bytes: Uint8Array.of(1),
  })

  it("restores every kind of container", () => {
    const actor = stateOf()
    const restore = new Savepoints(undefined, undefined).take(defineActor(Atomic), actor, undefined)
    actor.map.get("a")?.set.add(2)
    actor.at.setTime(2)
    actor.bytes[0] = 2
    expect(typeof restore === "function" && restore()).toEqual(stateOf())
  })

  it("reports the path of non-serializable state, and limits the bytes copied per batch", () => {
    const savepoints = new Savepoints(undefined, undefined)
    expect(savepoints.take(defineActor(Atomic), { pattern: /a/ }, undefined)).toMatchObject({
      path: "state.pattern",
    })
    expect(savepoints.isFull).toBe(false)
    savepoints.take(defineActor(Atomic), { bytes: new Uint8Array(2 ** 26) }, undefined)
    expect(savepoints.isFull).toBe(true)
  })
})
