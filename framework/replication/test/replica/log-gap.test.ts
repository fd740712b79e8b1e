import { primaryBackup, type ReplicationMode } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine } from "../counter.ts"
import { Cluster } from "../harness/cluster.ts"

describe("an old gap in the log", () => {
  it.each<readonly [string, ReplicationMode]>([
    ["state machine", byzantine],
    ["primary-backup", primaryBackup({ replication: "synchronous" })],
  ])("does not stop a replica with a lost disk from starting from its peers' checkpoint (%s)", (_, mode) => {
    const group = new Cluster(mode, { checkpointEveryBatches: 3 })
    group.advance(2000)
    for (let i = 0; i < 12; i++) group.call("add", "a", 1)
    group.advance(2000)
    const late = group.names.find((name) => name !== group.primary)
    if (late === undefined) throw new Error("there are several replicas")
    group.log.lost = [2, 3]
    group.node(late).lose()
    group.start(late)
    for (let i = 0; i < 4; i++) group.call("add", "a", 1)
    group.advance(5000)
    const { status } = group.replica(late)
    expect(status).toMatchObject({ halted: undefined, caughtUp: true })
    const others = group.names.filter((name) => name !== late).map((name) => group.replica(name).status)
    for (const other of others) expect(status.stateDigest()).toBe(other.stateDigest())
  })
})
