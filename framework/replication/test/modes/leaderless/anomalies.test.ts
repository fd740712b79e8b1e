import { OutcomeUnknown } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { KEYS, Quorums, Register, Tallies } from "./harness.ts"

describe("anomalies reported in other quorum systems:", () => {
  it("a value read at quorum stays visible to later reads, even across a roster change (scylladb 20458)", () => {
    const group = new Quorums(Register, { replicas: 6 })
    group.change(["r0", "r1", "r2"])
    group.heal()
    const [first, second, third] = group.of("a")
    group.lose(["Write", "Compared"], [first, third])
    group.node(second).disk.isStuck = true
    const write = group.call("write", "a", "new") // reaches only the second owner
    group.stop(first)
    group.node(second).disk.isStuck = false
    expect(group.ended(write).error).toBeInstanceOf(OutcomeUnknown)
    group.restart(second) // loses its hints
    group.advance(500)
    group.lose(["Compare"])
    group.client.reads = "linearizable"
    expect(group.asks("get", "a")).toBe("new")
    group.stop(second)
    group.restart(first)
    group.advance(11_000)
    group.change(["r3", "r4", "r5"])
    expect(group.asks("get", "a")).toBe("new")
    expect(group.quorums(group.of("a")[0])?.isFilled).toBe(false)
  })

  it("no write is lost while replicas join and leave (riak_kv 1754)", () => {
    const group = new Quorums(Tallies, { replicas: 6 })
    const rosters = ["012", "0123", "2345", "015", "012345"]
    for (const roster of rosters) {
      const underway = KEYS.map((key) => group.client.issue("add", key, "x"))
      group.client.flush()
      group.ask()
      group.change(roster.split("").map((digit) => `r${digit}`))
      for (const key of KEYS) group.asks("add", key, "x")
      expect(underway.map((call) => group.ended(call).error)).toEqual(KEYS.map(() => undefined))
      group.advance(1000)
    }
    expect(KEYS.map((key) => group.asks("get", key))).toEqual(KEYS.map(() => 2 * rosters.length))
    expect(group.copies).toBe(3 * KEYS.length)
  })

  it("a stand-in delivers its hints even if it restarts after the owners return (riak_core 154)", () => {
    const group = new Quorums(Register, { replicas: 5, sloppy: true })
    const [owners, standIns] = [group.of("a").slice(0, 3), group.of("a").slice(3)]
    for (const owner of owners) group.stop(owner)
    group.advance(2000)
    group.asks("write", "a", "kept")
    for (const standIn of standIns) group.stop(standIn)
    for (const owner of owners) group.restart(owner)
    group.advance(3000)
    expect(group.asks("get", "a")).toBe("") // sloppy quorums allow this stale read
    group.lose(["Compare"], standIns)
    for (const standIn of standIns) group.restart(standIn)
    group.advance(1000)
    expect(group.asks("get", "a")).toBe("kept")
    expect(group.copies).toBe(3)
  })

  it("a removal that reached two of three replicas survives the third's return (scylladb 15243)", () => {
    const group = new Quorums(Tallies)
    group.asks("add", "a", "x")
    group.stop(group.of("a")[0])
    group.asks("remove", "a", "x")
    group.advance(120_000)
    group.heal()
    expect([group.asks("get", "a"), group.states()]).toEqual([0, 1])
  })

  it("an old hint neither resurrects a removed value nor removes a re-added one (scylladb 23712, riak_kv 1094)", () => {
    const group = new Quorums(Tallies)
    group.stop(group.of("a")[2])
    for (const member of ["add", "remove"]) {
      for (const name of ["gone", "again"]) group.asks(member, "a", name)
      group.heal()
    }
    const late = [...group.seen.peerMessages]
    group.asks("add", "a", "again")
    for (const { from, to, bytes } of late) group.step(to, { _tag: "Peer", from, bytes })
    group.heal()
    expect([group.asks("get", "a"), group.states()]).toEqual([1, 1])
  })
})
