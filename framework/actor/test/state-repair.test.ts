import { Command, Query, Replicated } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { mode, returned, Stage } from "./stage.ts"

interface Job {
  readonly id: number
  tries: number
}

@Replicated({ name: "Queue", version: 1, mode })
class Queue {
  jobs: Array<Job> = []
  failed: Job | null = null
  hash = new Uint8Array()

  @Command()
  add(id: number): number {
    return this.jobs.push({ id, tries: 0 })
  }

  /** Aliases a job that is also in `jobs`. */
  @Command()
  fail(id: number): void {
    this.failed = this.jobs.find((job) => job.id === id) ?? null
  }

  @Command()
  retry(): number {
    if (this.failed !== null) this.failed.tries += 1
    return this.jobs.reduce((sum, { tries }) => sum + tries, 0)
  }

  @Command()
  sign(id: number): void {
    this.hash = Buffer.from(`signed ${id}`)
  }

  @Query()
  all(): ReadonlyArray<unknown> {
    return [this.jobs, this.failed, this.hash]
  }
}

@Replicated({ name: "Tree", version: 1, mode })
class Tree {
  top: Array<unknown> = []

  @Command()
  grow(): void {
    this.top = [this.top, this.top]
  }
}

describe("under execution rules 4, an actor whose state would not survive a restore unchanged", () => {
  it.each([["fail"], ["sign"]] as const)(
    "is repaired without data loss and then behaves like a restored actor: %s",
    (member) => {
      const stage = new Stage("guarded", Queue)
      stage.semantics = 4
      stage.noteChanges()
      for (const id of [1, 2, 3]) stage.call(Queue, "add", id)
      expect(stage.call(Queue, member, 2)).toEqual(returned(undefined))
      expect(stage.call(Queue, "add", 4)).toEqual(returned(4))
      const restored = new Stage("guarded", Queue)
      for (const row of stage.takeChanges(1)) restored.actors.restore(row)
      expect(stage.actors.takeUncaught()).toMatchObject([
        {
          target: 'Queue("alice")',
          error: expect.stringMatching(/^the actor's state cannot be stored in a checkpoint unchanged/),
        },
      ])
      for (const next of [stage, restored]) {
        expect(next.call(Queue, "add", 5)).toEqual(returned(5))
        expect(next.call(Queue, "retry")).toEqual(returned(0))
      }
      expect(stage.call(Queue, "all")).toEqual(restored.call(Queue, "all"))
      expect(stage.actors.digest()).toBe(restored.actors.digest())
    },
  )

  it("is frozen if the repaired state would be exponentially large", () => {
    const stage = new Stage("guarded", Tree)
    stage.semantics = 4
    stage.noteChanges()
    for (let level = 0; level < 50; level++) stage.call(Tree, "grow")
    expect(stage.takeChanges(1)).toHaveLength(1)
    expect(stage.call(Tree, "grow")).toMatchObject({ reason: "StateUnsupported" })
  })
})
