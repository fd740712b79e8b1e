import { ReplicaId } from "@lockstep/core"
import { primaryBackup, STATE_MACHINE_ENTRIES, stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { CheckpointedRows } from "../../src/storage/checkpointed-rows.ts"
import { Cluster } from "../harness/cluster.ts"

const voted = stateMachine({ faults: 1, faultModel: "byzantine" })
const R0 = ReplicaId("r0")

/** Starts a group whose first replica has room for four more actors. */
function startGroup(mode = voted as ConstructorParameters<typeof Cluster>[0], semantics = 4): Cluster {
  const group = new Cluster(mode, { checkpointEveryBatches: 1000 })
  for (const name of group.names) {
    group.node(name).options = { semantics, ...(name === R0 && { actorHeadroom: () => 4 }) }
    group.restart(name)
  }
  group.advance(1000)
  return group
}

function create(group: Cluster, count: number): void {
  for (let i = 0; i < count; i++) group.call("add", `actor ${i}`, 1)
  group.advance(1000)
}

const checkpointsOf = (group: Cluster) => group.names.map((name) => group.replica(name).status.durable)
const requestAsOf = (asOf: number) => STATE_MACHINE_ENTRIES.encode("EarlyCheckpoint", { asOf })

describe("a state machine replica that is short of memory", () => {
  it("has all replicas take early checkpoints, and alone evicts its actors", () => {
    const group = startGroup()
    create(group, 40)
    const [own, other] = group.names.map((name) => group.replica(name).status)
    expect(own?.resident).toBeLessThan(10)
    expect([own?.actors, other?.resident, new Set(checkpointsOf(group)).size]).toEqual([40, 40, 1])
    expect(own?.stateDigest()).toBe(other?.stateDigest())
  })

  it("asks for nothing while its commands use the same few actors", () => {
    const group = startGroup()
    for (let i = 0; i < 10; i++) create(group, 3)
    expect(checkpointsOf(group)).toEqual([0, 0, 0])
  })

  it("gets no second checkpoint for a request from before the first, also after a restart", () => {
    const group = startGroup()
    create(group, 4)
    const before = checkpointsOf(group)
    group.restart(R0)
    group.put(requestAsOf((before[0] ?? 0) - 1), "replica.r1")
    group.advance(2000)
    expect(before[0]).toBeGreaterThan(0)
    expect([checkpointsOf(group).slice(1), group.node(R0).disk.checkpoints.newest?.header]).toEqual([
      before.slice(1),
      group.node(ReplicaId("r1")).disk.checkpoints.newest?.header,
    ])
  })

  it("has no effect with a request from a caller", () => {
    const group = startGroup(voted)
    create(group, 1)
    group.put(requestAsOf(1), "client.r0")
    group.advance(1000)
    expect(checkpointsOf(group)).toEqual([0, 0, 0])
  })
})

describe("a replica that receives rows, and is short of memory", () => {
  it("takes an early checkpoint by itself", () => {
    const group = startGroup(primaryBackup({ replication: "synchronous" }))
    create(group, 10)
    const haveOne = group.names.filter((name) => group.node(name).disk.checkpoints.newest !== undefined)
    expect(haveOne).toEqual([R0])
  })

  it.each([
    { headroom: Infinity, dueAtMib: 32 },
    { headroom: 1000, dueAtMib: 8 },
  ])(
    "takes one after $dueAtMib MiB of changes with a headroom of $headroom actors",
    ({ headroom, dueAtMib }) => {
      const rows = new CheckpointedRows({
        ...new Cluster(voted).membership,
        replica: R0,
        definitions: new Map(),
        determinism: "guarded",
        shelf: { read: () => undefined, rows: () => [] },
        unwrittenBytesMax: 32 * 2 ** 20,
        actorHeadroom: () => headroom,
      })
      const isDueAfter = (bytes: number) => (rows.committed(1, bytes), rows.isDue({ position: 1, log: 0 }))
      expect([isDueAfter(dueAtMib * 2 ** 20 - 1), isDueAfter(1)]).toEqual([false, true])
    },
  )
})
