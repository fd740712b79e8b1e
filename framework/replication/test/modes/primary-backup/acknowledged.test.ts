import { Epoch, OutcomeUnknown, ReplicaId, CORE_ENTRIES } from "@lockstep/core"
import { primaryBackup, type PrimaryBackupOptions } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { decode } from "@lockstep/core/codec"
import { decodeMessage, encodeCheckpointSearchRequest } from "../../../src/modes/primary-backup/message.ts"
import { ClientRequest } from "../../../src/modes/primary-backup/request.ts"
import { decodeSnapshot } from "../../../src/modes/primary-backup/snapshot.ts"
import { Checkpoints } from "../../harness/checkpoints.ts"
import { Cluster } from "../../harness/cluster.ts"

const NEVER = 1_000_000
const SYNCHRONOUS = { replication: "synchronous" } as const
const SEMI_SYNCHRONOUS = { replication: "semi-synchronous", acknowledgements: 1 } as const

function startGroup(options: PrimaryBackupOptions) {
  const group = new Cluster(primaryBackup(options), { checkpointEveryBatches: NEVER })
  group.advance(1000)
  expect(group.term()?.inSync).toHaveLength(3)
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

/** Advances time until another replica is primary. */
function awaitFailover(group: Cluster, primary: ReplicaId): void {
  for (let waited = 0; waited < 4000 && group.primary === primary; waited += 50) group.advance(50)
  expect(group.primary).not.toBe(primary)
}

/** Returns the log position covered by this replica's newest checkpoint. */
function logRead(group: Cluster, name: ReplicaId): number {
  const { header } = group.node(name).disk.checkpoints.newest ?? {}
  return header === undefined ? 0 : decodeSnapshot(header).log.seq
}

describe("an acknowledged write", () => {
  it("survives a power loss of a candidate that held it, and later records, only in memory", () => {
    const { group, primary, first, second } = startGroup(SEMI_SYNCHRONOUS)
    add(group, 2)
    group.advance(500)
    // This write is on the disks of `primary` and `second`.
    group.node(first).disk.isStuck = true
    expect(group.call("add", "a", 1)).toEqual(returned(3))
    // Only `first` receives this write, and does not persist it.
    group.network.isLost = (to, bytes) => to === second && hasRecords(bytes)
    expect(group.call("add", "a", 1)).toEqual({})
    group.stop(primary)
    group.network.isLost = () => false
    group.log.late = []
    group.advance(2500)
    group.stop(first)
    for (const { disk } of group.nodes.values()) disk.isStuck = false
    group.arrive()
    for (const name of [first, primary]) group.start(name)
    group.advance(8000)
    expect([returned(3), returned(4)]).toContainEqual(group.call("get", "a"))
  })

  it.each([["dead before its candidacy is logged"], ["dead right after its election"]])(
    "survives a disk loss of the elected replica (%s), because the old primary holds it",
    (when) => {
      const { group, primary, first, second } = startGroup(SEMI_SYNCHRONOUS)
      group.network.isLost = (to, bytes) => to === second && hasRecords(bytes)
      // `primary` and `first` hold this write.
      expect(group.call("add", "a", 1)).toEqual(returned(1))
      group.stop(primary)
      if (when === "dead before its candidacy is logged") {
        group.log.late = []
        group.advance(2500)
        group.stop(first)
        group.arrive()
      } else {
        awaitFailover(group, primary)
        group.stop(first)
      }
      expect(group.primary).toBe(first)
      group.node(first).disk.journal = []
      group.network.isLost = () => false
      for (const name of [first, primary]) group.start(name)
      group.advance(20_000)
      expect(group.call("get", "a")).toEqual(returned(1))
    },
  )

  it.each([["dead before its candidacy is logged"], ["dead right after its election"]])(
    "survives a disk loss of the replica elected after a full power loss (%s), because the others hold it",
    (when) => {
      const { group, primary, first, second } = startGroup(SYNCHRONOUS)
      expect(group.call("add", "a", 1)).toEqual(returned(1))
      // Only `first` persists this write.
      group.node(primary).disk.isStuck = true
      group.network.isLost = (to, bytes) => to === second && hasRecords(bytes)
      expect(group.call("add", "a", 1)).toEqual({})
      for (const name of group.names) group.stop(name)
      for (const { disk } of group.nodes.values()) disk.isStuck = false
      group.network.isLost = () => false
      expect(positionsOf(group, first)).toHaveLength(3)
      if (when === "dead before its candidacy is logged") group.log.late = []
      for (const name of group.names) group.start(name)
      group.network.cut.add("c")
      if (group.log.late === undefined) awaitFailover(group, primary)
      else group.advance(1500)
      group.stop(first)
      group.arrive()
      expect(group.primary).toBe(first)
      group.node(first).disk.journal = []
      group.start(first)
      group.advance(20_000)
      group.network.cut.delete("c")
      const call = group.call("get", "a")
      group.advance(3000)
      expect([returned(1), returned(2)]).toContainEqual(call)
    },
  )

  it("calls a backup with a new disk ready only once it has copied the committed records", () => {
    const { group, first } = startGroup(SYNCHRONOUS)
    add(group, 1)
    group.advance(2000)
    group.stop(first)
    group.node(first).disk.journal = []
    group.network.isLost = (to, bytes) => to === first && hasRecords(bytes)
    group.start(first)
    group.advance(5000)
    expect(group.replica(first).status.caughtUp).toBe(false)
    group.network.isLost = () => false
    group.advance(3000)
    expect(group.replica(first).status.caughtUp).toBe(true)
  })

  it("still needs the same number of disks if an operator removes a replica after the lease expired", () => {
    const { group, primary, first, second } = startGroup(SEMI_SYNCHRONOUS)
    add(group, 1)
    group.advance(300)
    group.node(primary).disk.isStuck = true // so it cannot renew its lease
    group.stop(first)
    group.network.cut.add(second)
    const call = group.call("add", "a", 1)
    group.advance(2500)
    const voters = [primary, second]
    group.put(CORE_ENTRIES.encode("Reconfiguration", { roster: { epoch: Epoch(2), voters, standbys: [] } }))
    group.run()
    group.node(primary).disk.isStuck = false
    group.run()
    // No other replica has the write.
    expect(call).toEqual({})
  })

  it("is not discarded with a journal because the log is shorter than the underlying checkpoint", () => {
    const { group, primary, first, second } = startGroup(SEMI_SYNCHRONOUS)
    add(group, 2)
    group.stop(second)
    group.advance(1500)
    expect(group.term()?.inSync.toSorted()).toEqual([primary, first].toSorted())
    // A renewal that allows log truncation is in flight.
    group.log.late = []
    const plea = encodeCheckpointSearchRequest({ firstSeq: group.log.entries.length })
    for (const name of [primary, first]) group.tell(name, { _tag: "Peer", from: second, bytes: plea })
    group.advance(300)
    const disk = new Checkpoints()
    disk.isFull = true // no checkpoint yet
    group.node(second).disk.checkpoints = disk
    group.start(second)
    group.advance(200)
    group.arrive()
    group.advance(50)
    expect(logRead(group, primary)).toBeGreaterThan(0)
    expect(group.term()?.inSync).not.toContain(second)
  })
})

describe("a group whose only in-sync replica was removed while it was down", () => {
  it("recovers all its data once that replica is back", () => {
    const { group, primary, first, second } = startGroup({ ...SYNCHRONOUS, inSyncMin: 1 })
    add(group, 2)
    for (const name of [first, second]) group.stop(name)
    group.advance(1500)
    add(group, 1)
    expect(group.term()?.inSync).toEqual([primary])
    group.stop(primary)
    group.advance(3000)
    for (const name of [first, second]) group.start(name)
    group.advance(3000)
    const without = { epoch: Epoch(2), voters: [first, second], standbys: [] }
    group.put(CORE_ENTRIES.encode("Reconfiguration", { roster: without }))
    group.advance(3000)
    group.start(primary)
    const again = { epoch: Epoch(3), voters: [primary, first, second], standbys: [] }
    group.put(CORE_ENTRIES.encode("Reconfiguration", { roster: again }))
    group.advance(20_000)
    const call = group.call("get", "a")
    group.advance(2000)
    expect(call).toEqual(returned(3))
  })
})

describe("a replica that knows it has not executed a batch", () => {
  it("leaves the outcome unknown if an unreachable earlier primary may have executed it", () => {
    const { group, primary, first, second } = startGroup(SYNCHRONOUS)
    add(group, 2)
    group.advance(500)
    group.network.partition([
      [primary, "c"],
      [first, second, "log"],
    ])
    const call = group.call("add", "a", 1) // executed, but not replicated
    const executed = group.seen.executions.length
    awaitFailover(group, primary)
    const next = group.primary ?? ReplicaId("none")
    group.network.partition([[primary], [first, second, "log", "c"]])
    // The client's lookup is in flight while the next primary hands over.
    group.network.isSlow = (to, bytes) => to === next && decode(ClientRequest, bytes)._tag === "LookUp"
    group.advance(1000)
    expect(group.network.slow.length).toBeGreaterThan(0)
    group.tell(next, { _tag: "HandOver", to: next === first ? second : first })
    group.network.isSlow = () => false
    group.deliver()
    group.advance(2000)
    expect(group.seen.executions).toHaveLength(executed)
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
  })

  it("leaves the outcome unknown if its copy arrives two terms late and other copies were sent elsewhere", () => {
    const { group, primary, first, second } = startGroup(SYNCHRONOUS)
    add(group, 2)
    group.advance(500)
    group.network.isSlow = (to, bytes) => to === primary && decode(ClientRequest, bytes)._tag === "Execute"
    const call = group.call("add", "a", 1)
    group.advance(300)
    const [soon, late] = group.network.slow
    expect(group.network.slow).toHaveLength(2)
    group.network.slow = []
    group.network.isSlow = () => false
    group.tell(primary, { _tag: "HandOver", to: first })
    expect(group.primary).toBe(first)
    // One copy reaches the old primary, so the client turns to the new one, which executes it. Every replica
    // holds the record, but none learns that it is committed.
    group.network.isLost = (_, bytes) => decodeMessage(bytes)?._tag === "Ship" && !hasRecords(bytes)
    group.network.mute = first
    group.deliver([soon])
    expect(group.seen.executions.at(-1)).toBe(`${first}: 3`)
    expect([primary, second].map((name) => positionsOf(group, name)?.at(-1))).toEqual([4, 4])
    group.stop(first)
    group.network.isSlow = () => true
    awaitFailover(group, first)
    group.network.slow = []
    group.deliver([late])
    const { slow } = group.network
    for (const name of group.names) group.stop(name)
    group.network.slow = slow
    group.network.isSlow = () => false
    group.deliver()
    group.advance(30_000)
    group.network.isLost = () => false
    group.network.mute = undefined
    for (const name of group.names) group.start(name)
    group.advance(5000)
    const got = group.call("get", "a")
    group.advance(1000)
    expect(got).toEqual(returned(3))
    expect(call.error).toBeInstanceOf(OutcomeUnknown)
  })
})
