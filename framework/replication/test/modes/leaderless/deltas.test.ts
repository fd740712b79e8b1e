import { describe, expect, it } from "vitest"
import { Quorums, Tallies } from "./harness.ts"

/**
 * Creates an actor of over 10 kB. `largest` returns the size of the largest later message or journal record.
 */
function large() {
  const group = new Quorums(Tallies, { checkpointEveryBatches: 1 })
  group.asks("add", "a", "x".repeat(10_000))
  group.asks("add", "a", "y".repeat(10))
  const told = group.seen.peerMessages.length
  const records = () => group.names.flatMap((name) => group.node(name).disk.journal)
  const before = new Set(records())
  const largest = () =>
    Math.max(
      ...[...group.seen.peerMessages.slice(told), ...records().filter((record) => !before.has(record))].map(
        ({ bytes }) => bytes.length,
      ),
    )
  return { group, largest }
}

describe("a large actor", () => {
  it("is not rewritten by the journal or by checkpoints for small changes", () => {
    const { group, largest } = large()
    const { checkpoints } = group.node(group.of("a")[0]).disk
    const before = checkpoints.newest?.seq
    for (let i = 0; i < 10; i++) group.asks("add", "a", `name${i}`)
    expect(largest()).toBeLessThan(200)
    expect(checkpoints.newest?.seq).toBe(before)
    for (let i = 0; i < 50; i++) group.asks("add", "a", "z".repeat(900))
    expect(checkpoints.newest?.seq).toBeGreaterThan(before ?? 0)
  })

  it.each([
    ["a hint", "Compared"],
    ["anti-entropy", "Write"],
  ] as const)("is repaired with deltas by %s", (_, lost) => {
    const { group, largest } = large()
    group.lose(["Write"], [group.of("a")[2]])
    for (let i = 0; i < 5; i++) group.asks("add", "a", `name${i}`)
    expect(group.states()).toBe(2)
    group.lose([lost])
    group.advance(5000)
    expect(group.states()).toBe(1)
    expect(largest()).toBeLessThan(500)
  })

  it("merges concurrent changes as deltas", () => {
    const { group, largest } = large()
    const slow = group.call("linger", "a")
    group.renewClient()
    group.network.mute = group.of("a")[0]
    expect([group.asks("add", "a", "quickly"), slow.settled]).toEqual([3, 0])
    group.lingering.pop()?.()
    group.advance(100)
    expect([group.asks("get", "a"), group.states()]).toEqual([4, 1])
    expect(largest()).toBeLessThan(300)
  })
})
