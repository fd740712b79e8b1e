import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { KEYS, Quorums, Register } from "./harness.ts"

/** The last owner has missed a write, and anti-entropy is blocked. */
function missed() {
  const group = new Quorums(Register)
  const [first, second, third] = group.of("a")
  group.lose(["Write", "Compared"], [third])
  group.asks("write", "a", "x")
  group.advance(600)
  return { group, first, second, third }
}

describe("an owner that has missed a write", () => {
  it("receives it by hinted handoff from the coordinator", () => {
    const { group, first } = missed()
    expect(group.quorums(first)?.hints).toBe(1)
    group.lose(["Compared"])
    group.advance(1000)
    expect(group.states()).toBe(1)
    expect(group.quorums(first)).toMatchObject({ hints: 0, repaired: { hint: 1 }, divergedMs: 0 })
    expect(group.quorums(first)?.convergedMs).toBeGreaterThan(0)
  })

  it("gets a read repair after the query has returned", () => {
    const { group, first, second, third } = missed()
    group.stop(first)
    group.advance(2000)
    group.lose(["Compared"])
    expect(group.asks("get", "a")).toBe("x")
    expect(group.states([second, third])).toBe(2)
    group.advance(50)
    expect(group.states([second, third])).toBe(1)
    expect(group.quorums(second)).toMatchObject({ stale: 1, repaired: { read: 1 } })
  })

  it("receives it by anti-entropy if there are no reads and the hint is lost", () => {
    const { group, first, second, third } = missed()
    group.stop(first)
    group.lose([])
    group.advance(8000)
    expect(group.states([second, third])).toBe(1)
    expect(group.quorums(third)?.repaired["anti-entropy"]).toBe(1)
  })
})

describe("an owner that loses its disk while the roster changes", () => {
  /**
   * The third owner has missed a write, and no hint exists. The first owner is removed, and no range has been
   * transferred yet.
   */
  function moving() {
    const group = new Quorums(Register, { replicas: 4 })
    const [removed, staying, stale] = group.of("a")
    group.lose(["Write", "Compared"], [stale])
    group.asks("write", "a", "x")
    group.lose(["Write", "Compared"])
    group.change(group.names.filter((name) => name !== removed))
    return { group, removed, staying, stale }
  }

  it("refetches its former ranges, so that the new owners can read them from it", () => {
    const { group, removed, staying } = moving()
    group.node(removed).lose()
    group.restart(removed)
    group.lose(["Compared"], group.roster.voters)
    group.advance(500)
    group.stop(staying)
    group.lose([])
    expect(group.asks("get", "a")).toBe("x")
  })

  it("does not complete any range transfer, including its own, before it has caught up", () => {
    const { group, removed, staying, stale } = moving()
    group.node(staying).lose()
    group.restart(staying)
    group.lose(["Compare"], [removed])
    group.advance(9000)
    expect([staying, stale].map((name) => group.quorums(name)?.isFilled)).toEqual([false, false])
  })

  it("also has to catch up with former owners", () => {
    const { group, removed, staying } = moving()
    group.node(staying).lose()
    group.restart(staying)
    group.lose(["Heartbeat"], [removed])
    group.advance(100, group.roster.voters)
    expect(group.replica(staying).status.caughtUp).toBe(false)
  })
})

describe("replicas", () => {
  it("restart from their checkpoints and journals, or from their peers after a disk loss", () => {
    const group = new Quorums(Register, { replicas: 5, checkpointEveryBatches: 7 })
    for (const key of KEYS) group.asks("write", key, key)
    group.node(ReplicaId("r1")).lose()
    for (const name of group.names) group.restart(name)
    group.advance(300)
    expect(group.copies).toBe(3 * KEYS.length)
    expect(KEYS.map((key) => group.asks("get", key))).toEqual(KEYS)
  })

  it("move only a removed replica's actors, and it keeps none", () => {
    const group = new Quorums(Register, { replicas: 5, checkpointEveryBatches: 7 })
    const removed = ReplicaId("r4")
    for (const key of KEYS) group.asks("write", key, key)
    const { actors } = group.replica(removed).status
    group.change(["r0", "r1", "r2", "r3"])
    group.advance(1000)
    const fetched = group.names.map((name) => group.quorums(name)?.repaired["anti-entropy"] ?? 0)
    expect(fetched.reduce((sum, count) => sum + count)).toBe(actors)
    group.restart(removed)
    expect([group.replica(removed).status.actors, group.copies]).toEqual([0, 3 * KEYS.length])
  })

  it("replace a dead replica even if every write needs all owners", () => {
    const group = new Quorums(Register, { replicas: 4, r: 1, w: 3 })
    const [dead] = group.of("a")
    group.asks("write", "a", "x")
    group.stop(dead)
    group.advance(60_000)
    group.change(group.names.filter((name) => name !== dead))
    expect(group.asks("get", "a")).toBe("x")
    group.asks("write", "a", "y")
    expect(group.states(group.roster.voters)).toBe(1)
  })
})
