import { ReplicaId } from "@lockstep/core"
import { primaryBackup, type PrimaryBackupOptions } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { decodeMessage } from "../../../src/modes/primary-backup/message.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { LOG } from "../../harness/network.ts"

function idleGroup(options: PrimaryBackupOptions = { replication: "synchronous" }) {
  const group = new Cluster(primaryBackup(options), { checkpointEveryBatches: 1000 })
  group.advance(1000)
  group.call("add", "a", 1)
  group.advance(3000)
  const primary = group.primary ?? ReplicaId("none")
  const backup = group.names.find((name) => name !== primary) ?? primary
  return { group, primary, backup }
}

function entriesDuring(group: Cluster, ms: number): number {
  const before = group.log.entries.length
  group.advance(ms)
  return group.log.entries.length - before
}

describe.each(["synchronous", "semi-synchronous", "asynchronous"] as const)(
  "an idle %s primary",
  (replication) => {
    it("writes one entry in 30 leases, and serves the next calls without the log", () => {
      const { group } = idleGroup({ replication })
      expect(entriesDuring(group, 30_000)).toBe(1)
      group.log.late = []
      expect([value(group.call("read", "a")), value(group.call("add", "a", 1))]).toEqual([1, 2])
    })

    it("loses its lease before it is replaced, which takes one lease and the election", () => {
      const { group, primary } = idleGroup({ replication })
      group.network.cut.add(primary)
      const cutAtMs = group.nowMs
      while (group.term(primary)?.leased === true && group.primary === primary) group.advance(50)
      expect(group.primary).toBe(primary)
      group.advance(cutAtMs + (replication === "asynchronous" ? 1200 : 1000) - group.nowMs)
      expect(group.primary).not.toBe(primary)
    })
  },
)

describe("an idle primary", () => {
  it("keeps its lease through the log while one backup grants nothing", () => {
    const { group, primary, backup } = idleGroup()
    group.network.isLost = (to, bytes) => to === backup && decodeMessage(bytes)?._tag === "LeaseRequest"
    for (let i = 0; i < 60; i++) {
      group.advance(50)
      expect(group.term(primary)?.leased).toBe(true)
    }
  })

  it("renews in the log if it has no backup", () => {
    expect(entriesDuring(idleGroup({ replication: "synchronous", replicas: 1 }).group, 1000)).toBe(4)
  })

  it("is replaced if it has lost the log", () => {
    const { group, primary } = idleGroup()
    group.network.connects = (a, b) => a !== primary || b !== LOG
    group.advance(40_000)
    expect(group.primary).not.toBe(primary)
  })
})

describe("a backup", () => {
  it("grants nothing while its candidacy is on its way to the log", () => {
    const { group, primary, backup } = idleGroup()
    group.log.late = []
    group.advance(1100, [backup])
    expect(group.log.late).not.toEqual([])
    group.advance(100)
    expect(group.term(primary)?.leased).toBe(false)
  })

  it("keeps the promise of its earlier process", () => {
    const { group, primary, backup } = idleGroup()
    group.tell(backup, { _tag: "Checkpoint", reason: "backup" })
    group.network.cut.add(primary)
    group.start(backup)
    expect(entriesDuring(group, 500)).toBe(0)
  })
})
