import { describe, expect, it } from "vitest"
import type { Step } from "../../messaging/agent.ts"
import { type Group, LinkedGroups, SEMI_SYNCHRONOUS, SYNCHRONOUS } from "./linked-groups.ts"

const note = (text: string): ReadonlyArray<Step> => [{ note: text }]

/** Messages within a partition and to another group, a chain of them, and a timer for each destination. */
const SCRIPT: ReadonlyArray<Step> = [
  { note: "sent" },
  { send: [{ note: "1" }, { send: note("forwarded"), far: true, to: "c" }], to: "b" },
  { send: note("2"), to: "b" },
  { send: note("3"), to: "b", options: { after: 60 } },
  { send: [{ note: "1" }, { send: note("answer"), to: "c" }], far: true },
  { send: note("2"), far: true },
  { send: note("3"), far: true, options: { after: 60 } },
]

/**
 * Makes a group's primary fail after its `count`th step that has outputs, not counting ticks. A crash loses its
 * unsynced writes. A primary that is cut off from its backups goes on, and still reaches the other group.
 */
function failAfter(group: Group, count: number, failure: "crashes" | "is cut off"): { hasFailed: boolean } {
  const node = group.node(group.leader)
  const [step, result] = [node.step.bind(node), { hasFailed: false }]
  let left = count
  node.step = (input, now) => {
    const outputs = step(input, now)
    if (outputs.length === 0 || input._tag === "Tick" || --left !== 0) return outputs
    result.hasFailed = true
    if (failure === "crashes") node.stop()
    else group.network.cut.add(node.name)
    return outputs
  }
  return result
}

describe.each([
  ["near", "crashes", SYNCHRONOUS, true],
  ["near", "is cut off", SEMI_SYNCHRONOUS, false],
  ["far", "crashes", SEMI_SYNCHRONOUS, false],
  ["far", "is cut off", SYNCHRONOUS, true],
] as const)("if the primary of %s %s between any two steps", (side, failure, mode, isAsync) => {
  it("each message executes once, in order, and always with the same id", () => {
    let count = 1
    for (; ; count++) {
      const world = new LinkedGroups({ mode, isAsync })
      const { near, far } = world
      near.do("a")
      const [group, primary] = [world[side], world[side].leader]
      const fault = failAfter(group, count, failure)
      const call = near.do("a", ...SCRIPT)
      world.advance(700)
      if (!fault.hasFailed) break
      world.advance(1500)
      group.network.cut.clear()
      if (failure === "crashes") group.start(primary)
      world.advance(4500)
      const notes = [near.notes("a"), near.notes("b"), near.notes("c"), far.notes("a"), far.notes("c")]
      const texts = notes.map((each) => each.map(({ text }) => text).join(" "))
      const isLost = call.outcome === undefined && texts[0] === ""
      expect(texts, `step ${count}`).toEqual(
        isLost ? ["", "", "", "", ""] : ["sent", "1 2 3", "answer", "1 2 3", "forwarded"],
      )
      const ids = notes.slice(1).flatMap((each) => each.map(({ id }) => id))
      expect(new Set([...near.handled, ...far.handled]), `step ${count}`).toEqual(new Set(ids))
      expect([near.digests.size, far.digests.size, near.outboxOf().backlog.bytes]).toEqual([1, 1, 0])
    }
    expect(count).toBeGreaterThan(10)
  })
})
