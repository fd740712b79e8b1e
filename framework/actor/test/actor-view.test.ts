import { NO_VALUES } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { FieldSnapshot } from "../src/workflow/actor-view.ts"

class Queue {
  jobs = [1, 2]
  log = ["a"]

  get next(): number | undefined {
    return this.jobs.shift()
  }
}

describe("a snapshot of fields", () => {
  it("covers only the fields that are read", () => {
    const queue = new Queue()
    const snapshot = new FieldSnapshot(queue, NO_VALUES.wire)
    snapshot.note("jobs")
    queue.log.pop()
    expect(snapshot.restoreIfChanged()).toBe(false)
  })

  it("restores a field that a getter has changed", () => {
    const queue = new Queue()
    const snapshot = new FieldSnapshot(queue, NO_VALUES.wire)
    snapshot.note("next")
    expect([queue.next, snapshot.restoreIfChanged(), queue.jobs]).toEqual([1, true, [1, 2]])
  })
})
