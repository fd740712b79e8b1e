import { defineActor } from "@lockstep/actor"
import { Epoch, ReplicaId, CORE_ENTRIES } from "@lockstep/core"
import { primaryBackup, type PrimaryBackupOptions, PRIMARY_BACKUP_ENTRIES } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { decodeMessage, encodeCheckpointSearchRequest } from "../../../src/modes/primary-backup/message.ts"
import { DEFAULT_TIMING } from "../../../src/modes/primary-backup/rules.ts"
import { decodeSnapshot } from "../../../src/modes/primary-backup/snapshot.ts"
import { Counter } from "../../counter.ts"
import { Checkpoints } from "../../harness/checkpoints.ts"
import { Cluster } from "../../harness/cluster.ts"

const EVERY = 5
const NEVER = 1_000_000

function startGroup(options: PrimaryBackupOptions, checkpointEveryBatches: number) {
  const group = new Cluster(primaryBackup(options), { checkpointEveryBatches })
  group.advance(1000)
  const primary = group.primary ?? ReplicaId("none")
  const [first = primary, second = primary] = group.names.filter((name) => name !== primary)
  return { group, primary, first, second }
}

function add(group: Cluster, times: number): void {
  for (let i = 0; i < times; i++) group.call("add", "a", 1)
}

const returned = (value: unknown) => ({ outcome: { _tag: "Returned", value } })
const positionsOf = (group: Cluster, name: ReplicaId) =>
  group.node(name).disk.journal.map(({ position }) => position)

function hasRecords(bytes: Uint8Array): boolean {
  const message = decodeMessage(bytes)
  return message?._tag === "Ship" && message.records.length > 0
}

/** Returns the log time at which the lease expires. */
function leaseEndMs(group: Cluster): number {
  const renewals = group.log.entries.filter(
    ({ payload }) => PRIMARY_BACKUP_ENTRIES.decode(payload)._tag === "Renewal",
  )
  return Number((renewals.at(-1)?.timeNs ?? 0n) / 1_000_000n) + DEFAULT_TIMING.leaseMs
}

/** Returns the log position covered by this replica's newest checkpoint. */
function logRead(group: Cluster, name: ReplicaId): number {
  const { header } = group.node(name).disk.checkpoints.newest ?? {}
  return header === undefined ? 0 : decodeSnapshot(header).log.seq
}

describe("a primary that steps down", () => {
  it("keeps fully caught-up backups in sync, in case its successor fails too", () => {
    const options = { replication: "semi-synchronous", acknowledgements: 2 } as const
    const { group, primary, first, second } = startGroup(options, NEVER)
    add(group, 2)
    group.advance(500)
    group.log.late = []
    group.tell(primary, { _tag: "HandOver", to: first })
    group.stop(first)
    group.stop(primary)
    group.arrive()
    group.advance(5000)
    expect(group.primary).toBe(second)
    // Replicas that lost their disks are readmitted.
    for (const name of [primary, first]) {
      group.node(name).disk.journal = []
      group.start(name)
    }
    group.advance(3000)
    expect(group.call("add", "a", 1)).toEqual(returned(3))
  })
})

describe("an old primary's record beyond the start of the next term", () => {
  /** The primary has one unreplicated, unacknowledged record. Another replica is then elected without it. */
  function succeeded() {
    const options = { replication: "synchronous" } as const
    const { group, primary, first, second } = startGroup(options, NEVER)
    add(group, 2)
    group.advance(500)
    group.network.partition([
      [primary, "c"],
      [first, second, "log"],
    ])
    group.call("add", "a", 1)
    expect(positionsOf(group, primary)).toHaveLength(4) // includes the session opening
    for (let waited = 0; waited < 3000 && group.primary === primary; waited += 50) group.advance(50)
    // The old primary is still in the in-sync set.
    expect(group.term()).toMatchObject({ term: 2, inSync: expect.arrayContaining([primary]) as unknown })
    return { group, primary }
  }

  it("does not return after a full power loss, because it may have been reported as not executed", () => {
    const { group, primary } = succeeded()
    for (const name of group.names) group.stop(name)
    group.network.partition([])
    for (const name of group.names) group.start(name)
    group.advance(5000)
    expect(group.term()).toMatchObject({ term: 3 })
    expect(group.call("get", "a")).toEqual(returned(2))
    expect(positionsOf(group, primary)).toHaveLength(3)
  })
})

describe("a replica that an operator has removed", () => {
  it("stays a candidate until a primary drops it, because it may hold the only copy of a write", () => {
    const { group, primary, first, second } = startGroup({ replication: "asynchronous" }, NEVER)
    add(group, 2)
    const voters = [first, second]
    group.put(CORE_ENTRIES.encode("Reconfiguration", { roster: { epoch: Epoch(2), voters, standbys: [] } }))
    // All replicas lose power before the removed primary has handed over.
    for (const name of group.names) group.stop(name)
    for (const name of group.names) group.start(name)
    group.advance(5000)
    expect(voters).toContain(group.primary)
    expect(group.term()?.inSync.toSorted()).toEqual(voters.toSorted())
    expect(primary).not.toBe(group.primary)
    expect(group.call("get", "a")).toEqual(returned(2))
  })
})

describe("a primary that an operator has removed", () => {
  it("still executes asynchronous commands while no successor is available", () => {
    const counter = defineActor(Counter)
    const members = new Map([...counter.members].map(([name, of]) => [name, { ...of, isAsynchronous: true }]))
    const definitions = new Map([["Counter", { ...counter, members }]])
    const group = new Cluster(primaryBackup({ replication: "asynchronous" }), { definitions })
    group.advance(1000)
    const backups = group.names.filter((name) => name !== group.primary)
    for (const backup of backups) group.stop(backup)
    group.put(
      CORE_ENTRIES.encode("Reconfiguration", { roster: { epoch: Epoch(2), voters: backups, standbys: [] } }),
    )
    group.advance(3000)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
  })
})

describe("a primary removed after its lease expired", () => {
  it("acknowledges nothing that the next primary may be missing", () => {
    const { group, primary, first, second } = startGroup({ replication: "synchronous" }, NEVER)
    add(group, 2)
    // Its disk is stuck, so it does not renew its lease. One backup receives the next record.
    group.node(primary).disk.isStuck = true
    group.network.isLost = (to) => to === first
    const call = group.call("add", "a", 1)
    while (group.nowMs < leaseEndMs(group) - 50) group.advance(50)
    group.log.aheadMs = 50
    group.put(
      CORE_ENTRIES.encode("Reconfiguration", {
        roster: { epoch: Epoch(2), voters: [first, second], standbys: [] },
      }),
    )
    group.run()
    group.node(primary).disk.isStuck = false
    group.run()
    expect(call).toEqual({})
    group.network.cut.add(primary)
    group.advance(5000)
    expect(group.primary).toBe(first)
    const read = group.call("get", "a")
    group.advance(1000)
    expect(read).toEqual(returned(2))
  })
})

describe("candidates that wait for a permanently dead replica", () => {
  it("elect a primary once an operator removes that replica", () => {
    const { group, primary, first, second } = startGroup({ replication: "synchronous" }, NEVER)
    add(group, 2)
    for (const name of group.names) group.stop(name)
    for (const name of [first, second]) group.start(name)
    group.advance(5000)
    expect(group.primary).toBe(primary)
    const voters = [first, second]
    group.put(CORE_ENTRIES.encode("Reconfiguration", { roster: { epoch: Epoch(2), voters, standbys: [] } }))
    group.advance(1000)
    expect(voters).toContain(group.primary)
    expect(group.term()?.failovers).toBe(1)
    expect(group.call("add", "a", 1)).toEqual(returned(3))
  })
})

describe("a candidacy", () => {
  it("of a replica that has since died keeps the old primary in sync, as it may hold the only full copy", () => {
    const { group, primary, first } = startGroup(
      { replication: "synchronous", replicas: 2, inSyncMin: 1 },
      NEVER,
    )
    add(group, 2)
    group.network.cut.add(primary)
    group.log.late = []
    group.advance(2000)
    group.stop(first)
    group.stop(primary)
    group.node(first).disk.journal = []
    group.network.cut.clear()
    group.arrive()
    for (const name of [first, primary]) group.start(name)
    group.advance(5000)
    expect(group.primary).toBe(primary)
    expect(group.call("get", "a")).toEqual(returned(2))
  })

  it("of a live replica does not delay writes while the old primary is down", () => {
    const { group, primary, first } = startGroup(
      { replication: "synchronous", replicas: 2, inSyncMin: 1 },
      NEVER,
    )
    add(group, 2)
    group.stop(primary)
    const call = group.call("add", "a", 1)
    for (let ms = 0; ms < 3000 && group.primary === primary; ms += 50) group.advance(50)
    expect(group.primary).toBe(first)
    group.advance(300) // less than the timeout for a silent backup
    expect(call).toEqual(returned(3))
  })
})

describe("a backup with a stuck disk", () => {
  it("does not stand for election, because a power loss could erase its unpersisted records", () => {
    const { group, primary, first } = startGroup(
      { replication: "synchronous", replicas: 2, inSyncMin: 1 },
      NEVER,
    )
    add(group, 2)
    group.node(first).disk.isStuck = true
    group.call("add", "a", 1)
    group.stop(primary)
    group.advance(3000)
    expect(group.primary).toBe(primary)
    group.node(first).disk.isStuck = false
    group.run()
    group.advance(1000)
    expect(group.primary).toBe(first)
  })
})

describe("a restarted backup", () => {
  it("does not truncate its journal because of messages to its earlier incarnation", () => {
    const { group, primary, first, second } = startGroup({ replication: "synchronous" }, NEVER)
    add(group, 2)
    const ships = group.seen.peerMessages.filter(({ from, to, bytes }) => {
      const message = decodeMessage(bytes)
      return from === primary && to === first && message?._tag === "Ship" && message.spans.at(-1)?.last === 3
    })
    expect(ships).not.toEqual([])
    add(group, 3)
    group.network.partition([
      [primary, second, "c"],
      [first, "log"],
    ])
    group.stop(first)
    group.start(first)
    for (const { bytes } of ships) group.tell(first, { _tag: "Peer", from: primary, bytes })
    expect(positionsOf(group, first)).toEqual([1, 2, 3, 4, 5, 6]) // record 1 is the session opening
  })

  it("does not follow a stale primary", () => {
    const { group, primary, first, second } = startGroup({ replication: "synchronous" }, EVERY)
    add(group, EVERY)
    group.network.partition([
      [primary, "a client of its own"],
      [first, second, "log", "c"],
    ])
    group.advance(3000)
    expect(group.primary).not.toBe(primary)
    group.call("get", "a") // finds the new primary
    group.advance(1000)
    add(group, 3)
    const other = group.primary === first ? second : first
    const last = 1 + EVERY + 3 // record 1 is the session opening
    expect(positionsOf(group, other)?.at(-1)).toBe(last)
    group.network.partition([[other, primary], ["log"]])
    group.stop(other)
    group.start(other)
    group.advance(500)
    expect(positionsOf(group, other)?.at(-1)).toBe(last)
  })

  it("is in sync only once it has everything an earlier primary may have acknowledged, even unknown to the new one", () => {
    const options = { replication: "semi-synchronous", replicas: 4, acknowledgements: 2 } as const
    const { group, primary } = startGroup(options, NEVER)
    const [last = primary, ...others] = group.names.filter((name) => name !== primary)
    add(group, 2)
    group.advance(500)
    group.network.cut.add(last)
    expect(group.call("add", "a", 1)).toEqual(returned(3))
    // No backup knows yet that the write was acknowledged.
    group.stop(primary)
    group.stop(last)
    group.network.cut.delete(last)
    group.network.isLost = (to, bytes) => to === last && hasRecords(bytes)
    group.start(last)
    group.advance(5000)
    expect(others).toContain(group.primary)
    for (const other of others) group.stop(other)
    group.advance(5000)
    expect(group.primary).not.toBe(last)
    group.network.isLost = () => false
    // Every in-sync replica has restarted, so the election waits for all of them.
    for (const other of [...others, primary]) group.start(other)
    const call = group.call("get", "a")
    group.advance(5000)
    expect(call).toEqual(returned(3))
  })

  it("is in sync only once it has the records that the current primary has acknowledged", () => {
    const { group, first } = startGroup({ replication: "synchronous" }, NEVER)
    group.stop(first)
    group.advance(1000)
    add(group, 2)
    group.network.isLost = (to, bytes) => to === first && hasRecords(bytes)
    group.start(first)
    for (let ms = 0; ms < 2000; ms += 50) {
      expect(group.term()?.inSync).not.toContain(first)
      group.advance(50)
    }
    group.network.isLost = () => false
    group.advance(2000)
    expect(group.term()?.inSync).toContain(first)
  })

  it("is in sync only with a checkpoint that covers the log entries that may be truncated", () => {
    const { group, primary, first, second } = startGroup({ replication: "synchronous", inSyncMin: 1 }, NEVER)
    add(group, 2)
    group.stop(first)
    group.stop(second)
    group.advance(1000)
    expect(group.term()?.inSync).toEqual([primary])
    // A peer requests a checkpoint at a later log position.
    group.tell(primary, {
      _tag: "Peer",
      from: second,
      bytes: encodeCheckpointSearchRequest({ firstSeq: group.log.entries.length }),
    })
    group.advance(500)
    const below = logRead(group, primary)
    expect(below).toBeGreaterThan(0)
    const disk = new Checkpoints()
    disk.isFull = true
    group.node(first).disk.checkpoints = disk
    group.start(first)
    group.advance(1000)
    expect(group.term()?.inSync).toEqual([primary])
    disk.isFull = false
    group.advance(4000)
    expect(group.term()?.inSync).toContain(first)
    expect(logRead(group, first)).toBeGreaterThanOrEqual(below)
  })
})

describe("a replica that is the primary again", () => {
  it("does not execute a batch that was addressed to its earlier term", () => {
    const { group, primary, first } = startGroup({ replication: "synchronous" }, NEVER)
    add(group, 1)
    group.network.isSlow = () => true
    group.call("add", "a", 1)
    const [late] = group.network.slow
    group.tell(primary, { _tag: "HandOver", to: first })
    group.advance(200)
    group.tell(first, { _tag: "HandOver", to: primary })
    group.advance(200)
    expect(group.term()).toMatchObject({ term: 3, primary })
    expect(late?.to).toBe(primary)
    group.deliver([late])
    expect(group.seen.executions).toHaveLength(1)
  })
})

describe("a checkpoint without records", () => {
  it("lets other replicas start after the log is truncated", () => {
    const { group, primary, first } = startGroup({ replication: "asynchronous", replicas: 2 }, NEVER)
    group.network.partition([[primary, "c", "log"], [first]])
    add(group, 3)
    group.network.partition([
      [primary, "c"],
      [first, "log"],
    ])
    group.advance(3000)
    expect(group.primary).toBe(first)
    group.network.partition([])
    group.advance(1000)
    expect(group.seen.installed).toBe(1) // its records are lost, so it starts empty
    group.tell(first, { _tag: "HandOver", to: primary })
    group.advance(1000)
    expect(group.primary).toBe(primary)
    group.stop(first)
    group.node(first).disk.journal = []
    group.node(first).disk.checkpoints = new Checkpoints()
    group.advance(1000)
    group.log.firstSeq = logRead(group, primary)
    expect(group.log.firstSeq).toBeGreaterThan(1)
    group.start(first)
    group.advance(2000)
    expect(group.term()?.inSync).toContain(first)
    group.call("add", "a", 1) // its session was lost too, so it is resent in a new one
    group.advance(100)
    expect(group.call("get", "a")).toEqual(returned(1))
  })
})

describe("a primary whose hand-over entry is delayed", () => {
  it("executes nothing until it knows that the hand-over failed", () => {
    const { group, primary, first } = startGroup({ replication: "synchronous" }, NEVER)
    add(group, 2)
    group.log.late = []
    group.tell(primary, { _tag: "HandOver", to: first })
    const call = group.call("add", "a", 1)
    group.advance(2500)
    expect(positionsOf(group, first)).toEqual([1, 2, 3])
    group.arrive()
    group.advance(1000)
    expect(group.primary).toBe(first)
    expect(call).toEqual(returned(3))
  })

  it("resumes once the log shows a later renewal", () => {
    const { group, primary, first } = startGroup({ replication: "synchronous", inSyncMin: 1 }, NEVER)
    add(group, 2)
    group.log.late = []
    group.tell(primary, { _tag: "HandOver", to: first })
    const call = group.call("add", "a", 1)
    group.advance(2500)
    group.log.late = group.log.late.filter(({ source }) => source === `replica.${primary}`).slice(-1)
    group.arrive()
    group.advance(1000)
    expect(group.primary).toBe(primary)
    expect(call).toEqual(returned(3))
  })
})

it("each replica reports once that unread log entries were deleted", () => {
  const group = new Cluster(primaryBackup({ replication: "synchronous" }))
  group.advance(1000)
  for (const name of group.names) group.stop(name)
  group.log.firstSeq = group.log.entries.length + 1
  for (const name of group.names) group.start(name)
  group.advance(20_000)
  for (const { status } of group.names.map((name) => group.replica(name)))
    expect(status.waits).toMatch(
      /^this replica cannot catch up: .* before entry \d+, but those entries were deleted, and no other replica/,
    )
  expect(group.seen.waits.length).toBe(3)
})
