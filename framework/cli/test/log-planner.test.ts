import { describe, expect, it } from "vitest"
import { type LogPlacement, planCopyMoves, planLeaderMoves } from "../src/apply/log-planner.ts"

/** The first letter of a server's name is its zone. */
const serversOf = (names: string) => names.split(" ").map((name) => ({ name, host: name, zone: name[0] }))
const zoneCountOf = (holders: ReadonlyArray<string>): number => new Set(holders.map(([zone]) => zone)).size
const logOn = (names: string, index: number): LogPlacement => ({
  stream: `log${index}`,
  holders: names.split(" "),
  leader: names.split(" ")[0],
})

describe("the plan for the copies of 240 logs", () => {
  it.each([
    ["a0 b0 c0", "a0 b0 c0", 0, [240, 240, 240]],
    ["a0 b0 c0", "a0 b0 c0 d0", 180, [180, 180, 180, 180]],
    ["a0 b0 c0", "a0 a1 b0 b1 c0", 240, [120, 120, 120, 120, 240]],
    ["a0 b0 c0", "a0 a1 b0 b1 c0 c1", 360, [120, 120, 120, 120, 120, 120]],
    ["a0 b0 c0", "a1 b1 c0", 480, [240, 240, 240]],
    ["a0 a1 b0", "a0 a1 b0 b1 c0 c1", 360, [120, 120, 120, 120, 120, 120]],
    ["a0 a1 a2 b0 b1", "a0 a1 a2 b0 b1 c0", 240, [160, 160, 160, 240, 240, 240]],
  ])("goes from %s to %s in %i moves", (before, after, count, loads) => {
    const servers = serversOf(after)
    let logs = Array.from({ length: 240 }, (_, i) => logOn(before, i))
    const moves = planCopyMoves(servers, logs)
    for (const { stream, from, to } of moves)
      logs = logs.map((log, i) => {
        if (log.stream !== stream) return log
        const moved = logOn(log.holders.join(" ").replace(from, to), i)
        expect(zoneCountOf(moved.holders)).toBeGreaterThanOrEqual(zoneCountOf(log.holders))
        return moved
      })
    expect(moves).toHaveLength(count)
    expect(servers.map(({ name }) => logs.filter(({ holders }) => holders.includes(name)).length)).toEqual(
      loads,
    )
    expect(logs.filter(({ holders }) => zoneCountOf(holders) < 3)).toEqual([])
    expect(planCopyMoves(servers, logs)).toEqual([])
  })
})

describe("the plan for the leaders", () => {
  it("moves only the surplus", () => {
    const moves = planLeaderMoves(Array.from({ length: 7 }, (_, i) => logOn("a b c", i)))
    expect(moves.map(({ to }) => to).toSorted()).toEqual(["b", "b", "c", "c"])
    expect(planLeaderMoves(["a b", "a b", "b a"].map(logOn))).toEqual([])
  })

  it("reaches an idle server that shares no log with the busiest", () => {
    expect(planLeaderMoves(["a b", "a b", "b c"].map(logOn))).toEqual([
      { stream: "log0", from: "a", to: "b" },
      { stream: "log2", from: "b", to: "c" },
    ])
  })
})
