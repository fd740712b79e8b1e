import { defineActor } from "@lockstep/actor"
import { encodeReconfiguration, Epoch, ReplicaId } from "@lockstep/core"
import { decodeTermEntry, primaryBackup, type PrimaryBackupOptions } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { decodeMessage, encodeCheckpointSearch } from "../../../src/modes/primary-backup/message.ts"
import { DEFAULT_TIMING } from "../../../src/modes/primary-backup/rules.ts"
import { decodeSnapshot } from "../../../src/modes/primary-backup/snapshot.ts"
import { Counter } from "../../counter.ts"
import { Checkpoints } from "../../harness/checkpoints.ts"
import { Cluster } from "../../harness/cluster.ts"

const EVERY = 5
const NEVER = 1_000_000

function begun(options: PrimaryBackupOptions, checkpointEveryBatches: number) {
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

/** When the log lets others be elected. */
function leaseEndMs(group: Cluster): number {
  const renewals = group.log.entries.filter(({ payload }) => decodeTermEntry(payload)._tag === "Renewal")
  return Number((renewals.at(-1)?.timeNs ?? 0n) / 1_000_000n) + DEFAULT_TIMING.leaseMs
}

/** How far the newest checkpoint of this replica has read the log. */
function logRead(group: Cluster, name: ReplicaId): number {
  const { header } = group.node(name).disk.checkpoints.newest ?? {}
  return header === undefined ? 0 : decodeSnapshot(header).log.seq
}

describe("a primary that steps down", () => {
  it("leaves those who have acknowledged everything in sync: its successor may be gone with it", () => {
    const options = { replication: "semi-synchronous", acknowledgements: 2 } as const
    const { group, primary, first, second } = begun(options, NEVER)
    add(group, 2)
    group.advance(500)
    group.log.late = []
    group.tell(primary, { _tag: "HandOver", to: first })
    group.stop(first)
    group.stop(primary)
    group.arrive()
    group.advance(5000)
    expect(group.primary).toBe(second)
    // and whoever lost its disk is let in again
    for (const name of [primary, first]) {
      group.node(name).disk.journal = []
      group.start(name)
    }
    group.advance(3000)
    expect(group.call("add", "a", 1)).toEqual(returned(3))
  })
})

describe("what a primary made beyond where the next one began", () => {
  /** The primary has one record that nobody else has, which its caller was told nothing of; another one was elected without it. */
  function succeeded() {
    const options = { replication: "synchronous" } as const
    const { group, primary, first, second } = begun(options, NEVER)
    add(group, 2)
    group.advance(500)
    group.network.partition([
      [primary, "c"],
      [first, second, "log"],
    ])
    group.call("add", "a", 1)
    expect(positionsOf(group, primary)).toHaveLength(4) // with the one that opened the session
    for (let waited = 0; waited < 3000 && group.primary === primary; waited += 50) group.advance(50)
    // it has not been let go of yet
    expect(group.term()).toMatchObject({ term: 2, inSync: expect.arrayContaining([primary]) as unknown })
    return { group, primary }
  }

  it("does not come back when all lose power: it may have been said that it was not executed", () => {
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
  it("offers what it has until a primary has let it go: nobody else may hold that", () => {
    const { group, primary, first, second } = begun({ replication: "asynchronous" }, NEVER)
    add(group, 2)
    const voters = [first, second]
    group.put(encodeReconfiguration({ epoch: Epoch(2), voters, standbys: [] }))
    // all lose power before their primary, which was removed, has handed over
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
  it("executes asynchronous commands, too, while nobody is there who could follow it", () => {
    const counter = defineActor(Counter)
    const members = new Map([...counter.members].map(([name, of]) => [name, { ...of, isAsynchronous: true }]))
    const definitions = new Map([["Counter", { ...counter, members }]])
    const group = new Cluster(primaryBackup({ replication: "asynchronous" }), { definitions })
    group.advance(1000)
    const backups = group.names.filter((name) => name !== group.primary)
    for (const backup of backups) group.stop(backup)
    group.put(encodeReconfiguration({ epoch: Epoch(2), voters: backups, standbys: [] }))
    group.advance(3000)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
  })
})

describe("a primary that an operator has removed after its lease", () => {
  it("acknowledges nothing that whoever is elected next may lack", () => {
    const { group, primary, first, second } = begun({ replication: "synchronous" }, NEVER)
    add(group, 2)
    // its disk takes nothing, so it does not renew its lease; one backup gets the next record
    group.node(primary).disk.isStuck = true
    group.network.isLost = (to) => to === first
    const call = group.call("add", "a", 1)
    while (group.nowMs < leaseEndMs(group) - 50) group.advance(50)
    group.log.aheadMs = 50
    group.put(encodeReconfiguration({ epoch: Epoch(2), voters: [first, second], standbys: [] }))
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

describe("replicas that have all offered themselves, but for one that never comes back", () => {
  it("elect one of them once an operator has removed that one", () => {
    const { group, primary, first, second } = begun({ replication: "synchronous" }, NEVER)
    add(group, 2)
    for (const name of group.names) group.stop(name)
    for (const name of [first, second]) group.start(name)
    group.advance(5000)
    expect(group.primary).toBe(primary)
    const voters = [first, second]
    group.put(encodeReconfiguration({ epoch: Epoch(2), voters, standbys: [] }))
    group.advance(1000)
    expect(voters).toContain(group.primary)
    expect(group.term()?.failovers).toBe(1)
    expect(group.call("add", "a", 1)).toEqual(returned(3))
  })
})

describe("a candidacy of a replica that is gone when the log gets it", () => {
  it("leaves the primary before in sync, which may be the only one that holds everything", () => {
    const { group, primary, first } = begun({ replication: "synchronous", replicas: 2 }, NEVER)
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

  it("does not hold up writes where the one that was elected is there, and the primary before is not", () => {
    const { group, primary, first } = begun({ replication: "synchronous", replicas: 2 }, NEVER)
    add(group, 2)
    group.stop(primary)
    const call = group.call("add", "a", 1)
    for (let ms = 0; ms < 3000 && group.primary === primary; ms += 50) group.advance(50)
    expect(group.primary).toBe(first)
    group.advance(300) // less than a backup that is silent is waited for
    expect(call).toEqual(returned(3))
  })
})

describe("a backup whose disk takes nothing", () => {
  it("does not offer itself: what it would be elected for may be gone with its power", () => {
    const { group, primary, first } = begun({ replication: "synchronous", replicas: 2 }, NEVER)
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

describe("a backup that was restarted", () => {
  it("lets go of nothing because of what its earlier life was told", () => {
    const { group, primary, first, second } = begun({ replication: "synchronous" }, NEVER)
    add(group, 2)
    const ships = group.seen.told.filter(({ from, to, bytes }) => {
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
    expect(positionsOf(group, first)).toEqual([1, 2, 3, 4, 5, 6]) // the first one opened the session
  })

  it("does not follow whoever was the primary when it last looked", () => {
    const { group, primary, first, second } = begun({ replication: "synchronous" }, EVERY)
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
    const last = 1 + EVERY + 3 // the first one opened the session
    expect(positionsOf(group, other)?.at(-1)).toBe(last)
    group.network.partition([[other, primary], ["log"]])
    group.stop(other)
    group.start(other)
    group.advance(500)
    expect(positionsOf(group, other)?.at(-1)).toBe(last)
  })

  it("is in sync only with all that an earlier primary may have acknowledged, whether or not the next one knows", () => {
    const options = { replication: "semi-synchronous", replicas: 4, acknowledgements: 2 } as const
    const { group, primary } = begun(options, NEVER)
    const [last = primary, ...others] = group.names.filter((name) => name !== primary)
    add(group, 2)
    group.advance(500)
    group.network.cut.add(last)
    expect(group.call("add", "a", 1)).toEqual(returned(3))
    // nobody was told yet that it is acknowledged
    group.stop(primary)
    group.stop(last)
    group.network.cut.delete(last)
    const hasRecords = (bytes: Uint8Array): boolean => {
      const message = decodeMessage(bytes)
      return message?._tag === "Ship" && message.records.length > 0
    }
    group.network.isLost = (to, bytes) => to === last && hasRecords(bytes)
    group.start(last)
    group.advance(5000)
    expect(others).toContain(group.primary)
    for (const other of others) group.stop(other)
    group.advance(5000)
    expect(group.primary).not.toBe(last)
    group.network.isLost = () => false
    // all in-sync replicas have begun another life: all of them are waited for
    for (const other of [...others, primary]) group.start(other)
    const call = group.call("get", "a")
    group.advance(5000)
    expect(call).toEqual(returned(3))
  })

  it("is in sync only with a checkpoint that has read what the log may lose", () => {
    const { group, primary, first, second } = begun({ replication: "synchronous" }, NEVER)
    add(group, 2)
    group.stop(first)
    group.stop(second)
    group.advance(1000)
    expect(group.term()?.inSync).toEqual([primary])
    // somebody begs for a checkpoint that has read more
    group.tell(primary, {
      _tag: "Peer",
      from: second,
      bytes: encodeCheckpointSearch({ firstSeq: group.log.entries.length }),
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

describe("a checkpoint of no record", () => {
  it("is one: where the log was truncated behind it, others begin with it", () => {
    const { group, primary, first } = begun({ replication: "asynchronous", replicas: 2 }, NEVER)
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
    expect(group.seen.installed).toBe(1) // what it had is lost: it has begun with nothing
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
    group.call("add", "a", 1) // its session is among what was lost: it goes out again in another one
    group.advance(100)
    expect(group.call("get", "a")).toEqual(returned(1))
  })
})

describe("a primary that has named a successor in an entry which the log gets late", () => {
  it("begins nothing before it knows that nothing came of it", () => {
    const { group, primary, first } = begun({ replication: "synchronous" }, NEVER)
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

  it("goes on once the log shows a later one", () => {
    const { group, primary, first } = begun({ replication: "synchronous" }, NEVER)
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

it("says why a group does not go on of whose log entries were deleted that nobody had read, once", () => {
  const group = new Cluster(primaryBackup({ replication: "synchronous" }))
  group.advance(1000)
  for (const name of group.names) group.stop(name)
  group.log.firstSeq = group.log.entries.length + 1
  for (const name of group.names) group.start(name)
  group.advance(20_000)
  for (const { status } of group.names.map((name) => group.replica(name)))
    expect(status.waits).toMatch(/^the log begins at entry \d+, .* entries were deleted/)
  expect(group.seen.waits.length).toBe(3)
})
