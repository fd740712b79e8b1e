import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import type { Cluster } from "../harness/cluster.ts"
import { Disk } from "../harness/disk.ts"
import { Quorums, Tallies } from "./leaderless/harness.ts"
import { ask, baskets } from "./multi-master/harness.ts"

const R0 = ReplicaId("r0")

const MODES = [
  { mode: "multiMaster", create: () => baskets(), add: (group: Cluster) => ask(group, "add", "a", 1) },
  {
    mode: "leaderless",
    create: () => new Quorums(Tallies),
    add: (group: Cluster) => (group as Quorums).asks("add", "a", "x"), // `create` has made it
  },
]

/** Restarts replicas without the log, on disks that lack the group's first write. */
function returnToOldDisks(group: Cluster, names: ReadonlyArray<ReplicaId>): void {
  for (const name of names) group.stop(name)
  for (const name of names)
    Object.assign(group.node(name), { disk: new Disk(), options: { isDiskUncompared: true } })
  for (const name of names) group.restart(name)
  group.renewClient()
  group.client.reads = "eventual"
  group.advance(1000)
}

const readiness = (group: Cluster) => group.names.map((name) => group.replica(name).status.caughtUp)
const states = (group: Cluster) =>
  new Set(group.names.map((name) => group.replica(name).status.stateDigest()))

describe.each(MODES)("a $mode replica that learns late that its disk is outdated", ({ create, add }) => {
  it("waits for all its peers, and then recovers in place with every write", () => {
    const group = create()
    const absent = ReplicaId("r2")
    add(group)
    group.advance(1000)
    group.network.cut.add(absent)
    returnToOldDisks(group, [R0])
    group.advance(4000)
    add(group)
    group.tell(R0, { _tag: "DiskCompared", isOutdated: true })
    group.advance(5000)
    expect(group.replica(R0).status).toMatchObject({ caughtUp: false, waits: expect.stringContaining("r2") })
    group.network.cut.clear()
    group.advance(10_000)
    expect([readiness(group), states(group).size]).toEqual([[true, true, true], 1])
    expect(add(group)).toBe(3)
  })

  it.each([true, false])("trusts no peer before that has compared its disk: outdated %s", (isOutdated) => {
    const group = create()
    add(group)
    returnToOldDisks(group, group.names)
    group.tell(R0, { _tag: "DiskCompared", isOutdated: true })
    group.advance(5000)
    expect(readiness(group)).toEqual([false, true, true])
    for (const name of group.names.slice(1)) group.tell(name, { _tag: "DiskCompared", isOutdated })
    group.advance(10_000)
    expect(readiness(group)).toEqual(group.names.map(() => !isOutdated))
  })
})
