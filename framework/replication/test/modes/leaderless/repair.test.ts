import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { KEYS, Quorums, Register } from "./harness.ts"

/** The last owner has missed a write, and there is no anti-entropy. */
function missed() {
  const group = new Quorums(Register)
  const [first, second, third] = group.of("a")
  group.lose(["Write", "Compared"], [third])
  group.asks("write", "a", "x")
  group.advance(600)
  return { group, first, second, third }
}

describe("an owner that has missed a write", () => {
  it("is handed it by the coordinator", () => {
    const { group, first } = missed()
    expect(group.quorums(first)?.hints).toBe(1)
    group.lose(["Compared"])
    group.advance(1000)
    expect(group.states()).toBe(1)
    expect(group.quorums(first)).toMatchObject({ hints: 0, repaired: { hint: 1 }, divergedMs: 0 })
    expect(group.quorums(first)?.convergedMs).toBeGreaterThan(0)
  })

  it("is repaired by a read that sees it, after the answer", () => {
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

  it("finds it by anti-entropy, where nobody reads and the hint is lost", () => {
    const { group, first, second, third } = missed()
    group.stop(first)
    group.lose([])
    group.advance(8000)
    expect(group.states([second, third])).toBe(1)
    expect(group.quorums(third)?.repaired["anti-entropy"]).toBe(1)
  })
})

describe("an owner that loses its disk while the roster changes", () => {
  /** The third owner has missed a write, and nobody has a hint of that. The first is removed, and nobody is filled yet. */
  function moving() {
    const group = new Quorums(Register, { replicas: 4 })
    const [removed, staying, stale] = group.of("a")
    group.lose(["Write", "Compared"], [stale])
    group.asks("write", "a", "x")
    group.lose(["Write", "Compared"])
    group.change(group.names.filter((name) => name !== removed))
    return { group, removed, staying, stale }
  }

  it("fetches what it owned before, so that the new owners find it there", () => {
    const { group, removed, staying } = moving()
    group.node(removed).lose()
    group.restart(removed)
    group.lose(["Compared"], group.roster.voters)
    group.advance(500)
    group.stop(staying)
    group.lose([])
    expect(group.asks("get", "a")).toBe("x")
  })

  it("fills nobody, itself included, before it has caught up", () => {
    const { group, removed, staying, stale } = moving()
    group.node(staying).lose()
    group.restart(staying)
    group.lose(["Compare"], [removed])
    group.advance(9000)
    expect([staying, stale].map((name) => group.quorums(name)?.isFilled)).toEqual([false, false])
  })

  it("catches up with former owners too", () => {
    const { group, removed, staying } = moving()
    group.node(staying).lose()
    group.restart(staying)
    group.lose(["Heartbeat"], [removed])
    group.advance(100, group.roster.voters)
    expect(group.replica(staying).status.caughtUp).toBe(false)
  })
})

describe("replicas", () => {
  it("begin with their checkpoints and journals, and one without a disk with what the others have", () => {
    const group = new Quorums(Register, { replicas: 5, checkpointEveryBatches: 7 })
    for (const key of KEYS) group.asks("write", key, key)
    group.node(ReplicaId("r1")).lose()
    for (const name of group.names) group.restart(name)
    group.advance(300)
    expect(group.copies).toBe(3 * KEYS.length)
    expect(KEYS.map((key) => group.asks("get", key))).toEqual(KEYS)
  })

  it("move only the actors of one that is removed, which keeps none", () => {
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

  it("replace a dead one where every write needs all owners", () => {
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
