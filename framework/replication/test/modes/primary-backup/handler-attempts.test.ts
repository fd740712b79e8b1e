import { describe, expect, it } from "vitest"
import type { Step } from "../../messaging/agent.ts"
import { type Group, LinkedGroups } from "./linked-groups.ts"

const note = (text: string): ReadonlyArray<Step> => [{ note: text }]

/** Ends the primary whenever it starts a handler whose script has the text `poison`, up to `deathsMax` times. */
function poison(group: Group, deathsMax = 9): { deaths: number } {
  const [execute, result] = [group.execute.bind(group), { deaths: 0 }]
  group.execute = (node, output) => {
    const isPoison = output.execution.commands.some(({ message, args }) => message && args.includes("poison"))
    if (!isPoison || result.deaths === deathsMax) return execute(node, output)
    result.deaths++
    node.stop()
  }
  return result
}

/** Lets time pass, and starts every replica that has ended. */
function supervise(world: LinkedGroups, ms: number): void {
  for (let left = ms; left > 0; left -= 500) {
    for (const node of world.near.nodes.values()) if (node.protocol === undefined) world.near.start(node.name)
    world.advance(500)
  }
}

describe("a handler that ends its primary", () => {
  it.each([
    { isAsync: false, options: {} },
    { isAsync: true, options: { after: 60 } },
  ])("becomes a dead letter after three attempts, and spares the others: %o", ({ isAsync, options }) => {
    const world = new LinkedGroups({ isAsync })
    const { near } = world
    const result = poison(near)
    const sends = ["b 1", "c 1", "c poison", "c 2", "d 1"].map((one) => one.split(" "))
    near.do("a", ...sends.map(([to = "", text = ""]) => ({ send: note(text), to, options })))
    supervise(world, 20_000)
    expect(result.deaths).toBe(3)
    expect([...near.outboxOf().deadLetters()]).toMatchObject([{ code: "ReplicaEnded" }])
    expect(["b", "c", "d"].map((key) => near.texts(key))).toEqual([["1"], ["1", "2"], ["1"]])
    expect([near.outboxOf().attempts.size, near.digests.size]).toEqual([0, 1])
  })

  it("is not suspected of primaries that were only cut off", () => {
    const world = new LinkedGroups({ isAsync: true })
    const { near } = world
    near.slow.add("b")
    near.do("a", { send: note("slow"), to: "b" })
    for (let round = 0; round < 4; round++) {
      near.network.cut.add(near.leader)
      world.advance(3000)
      near.network.cut.clear()
      world.advance(3000)
    }
    near.finish()
    expect([near.handled.length, near.texts("b"), near.outboxOf().deadLetterCount]).toEqual([5, ["slow"], 0])
  })

  it("executes once if its third attempt succeeds", () => {
    const world = new LinkedGroups()
    poison(world.near, 2)
    world.near.do("a", { send: note("poison"), to: "b" })
    supervise(world, 15_000)
    expect([world.near.texts("b"), world.near.outboxOf().deadLetterCount]).toEqual([["poison"], 0])
  })
})
