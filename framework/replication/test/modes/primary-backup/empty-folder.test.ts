import { ReplicaId } from "@lockstep/core"
import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]

/** Returns a group whose primary is r0, and whose counter is 5. */
function startGroup(replication: "asynchronous" | "semi-synchronous" | "synchronous"): Cluster {
  const group = new Cluster(primaryBackup({ replication }), { checkpointEveryBatches: 1000 })
  group.advance(1000)
  group.call("add", "a", 5)
  group.advance(1000)
  expect(group.primary).toBe(r0)
  return group
}

/** Restarts a replica on an empty folder. Returns a function that restarts it on its disk. */
function unmount(group: Cluster, name: ReplicaId): () => void {
  const node = group.node(name)
  const { disk } = node
  node.lose()
  group.restart(name)
  return () => {
    node.disk = disk
    group.start(name)
    group.advance(4000)
  }
}

function read(group: Cluster): unknown {
  const call = group.call("get", "a")
  group.advance(2000)
  return call
}

const FIVE = { outcome: { _tag: "Returned", value: 5 } }

describe.each(["asynchronous", "semi-synchronous"] as const)("a group that is %s", (replication) => {
  it("waits on empty folders, says why, and serves once one disk is back", () => {
    const group = startGroup(replication)
    const [, , remount] = group.names.map((name) => unmount(group, name))
    group.advance(5000)
    expect(group.replica(r1).status).toMatchObject({ caughtUp: false, term: { term: 1 } })
    expect(group.seen.waits.filter(({ detail }) => detail.includes("volume is mounted"))).toHaveLength(3)
    remount?.()
    expect([group.primary, read(group), group.seen.setAside]).toEqual([r2, FIVE, []])
  })

  it("sets aside a write that only unmounted disks had during an election", () => {
    const group = startGroup(replication)
    group.stop(r2)
    expect(group.call("add", "a", 1)).toMatchObject({ outcome: { value: 6 } })
    const remounts = [r0, r1].map((name) => unmount(group, name))
    group.start(r2)
    group.advance(4000)
    for (const remount of remounts) remount()
    expect([read(group), group.seen.setAside]).toEqual([FIVE, [r0, r1]])
  })
})

it("does not let an empty replica replace its own candidacy with history", () => {
  const group = startGroup("asynchronous")
  group.stop(r2)
  unmount(group, r1)
  group.start(r0)
  group.advance(3000)
  const remount = unmount(group, r0)
  group.advance(3000)
  unmount(group, r2)
  group.advance(5000)
  expect(group.term()?.position).toBeGreaterThan(0)
  remount()
  expect(read(group)).toEqual(FIVE)
})

it("does not elect a disk that lacks one committed write, although no term has begun since it was used", () => {
  const group = startGroup("asynchronous")
  const remount = unmount(group, r2)
  group.advance(2000)
  group.call("add", "a", 5)
  group.advance(1000)
  for (const name of group.names) group.stop(name)
  remount()
  const [, remountLatest] = [r0, r1].map((name) => unmount(group, name))
  group.advance(5000)
  expect(group.replica(r2).status).toMatchObject({ caughtUp: false, term: { term: 1 } })
  remountLatest?.()
  expect(read(group)).toMatchObject({ outcome: { value: 10 } })
})

it("blames only the in-sync disk, and offers a rebuild, if a synchronous group cannot elect it", () => {
  const mode = primaryBackup({ replication: "synchronous", inSyncMin: 1 })
  const group = new Cluster(mode, { checkpointEveryBatches: 1000 })
  group.advance(1000)
  group.call("add", "a", 5)
  for (const name of [r1, r2]) {
    group.stop(name)
    group.advance(4000)
  }
  unmount(group, r0)
  group.start(r1)
  group.advance(5000)
  expect(group.replica(r0).status.waits).toMatch(/^its disk lacks .* rebuild the group from the replicas/)
  expect(group.replica(r1).status.waits).toMatch(/^the disks of the in-sync replicas \(r0\) lack /)
})

it("sets nothing aside for a record that was never acknowledged", () => {
  const group = startGroup("semi-synchronous")
  group.network.isLost = () => true
  expect(group.call("add", "a", 1)).toEqual({})
  group.stop(r0)
  group.network.isLost = () => false
  group.advance(3000)
  group.start(r0)
  group.advance(2000)
  expect([group.term(r0)?.truncated, group.seen.setAside]).toEqual([1, []])
})

describe.each(["synchronous", "semi-synchronous", "asynchronous"] as const)(
  "a %s group whose old disks return together",
  (replication) => {
    /** Moves one replica after the other to an empty folder. Returns a function that swaps all folders at once. */
    function moveAll(group: Cluster, beforePrimaryMoves?: () => void): () => void {
      const others = new Map(group.names.map((name) => [name, group.node(name).disk]))
      for (const name of [r2, r1, r0]) {
        if (name === r0) beforePrimaryMoves?.()
        unmount(group, name)
        group.network.isLost = () => false
        group.advance(6000)
      }
      return () => {
        for (const name of group.names) group.stop(name)
        for (const [name, disk] of others) {
          others.set(name, group.node(name).disk)
          group.node(name).disk = disk
          group.restart(name)
        }
        group.advance(8000)
        group.renewClient()
      }
    }

    /** Returns who is ready on the old disks, and what is read once the later folders are back. */
    function swapTwice(group: Cluster, swap: () => void): unknown {
      swap()
      const ready = group.names.filter((name) => group.replica(name).status.caughtUp)
      swap()
      return [ready, read(group)]
    }

    it("waits for a write that was acknowledged just before they did", () => {
      const group = startGroup(replication)
      const swap = moveAll(group)
      const write = group.call("add", "a", 1)
      for (let tick = 0; tick < 200 && write.outcome === undefined; tick++) group.advance(1)
      expect(swapTwice(group, swap)).toMatchObject([[], { outcome: { value: 6 } }])
    })

    it("waits, although an old disk has as many records that were never committed", () => {
      const group = startGroup(replication)
      const swap = moveAll(group, () => {
        group.network.isLost = () => true
        group.call("add", "a", 100)
      })
      group.call("add", "a", 1)
      group.advance(1000)
      group.start(group.primary ?? r0)
      group.advance(6000)
      expect(swapTwice(group, swap)).toMatchObject([[], { outcome: { value: 6 } }])
    })

    it("serves if nothing was written meanwhile", () => {
      const group = startGroup(replication)
      moveAll(group)()
      expect(read(group)).toEqual(FIVE)
    })
  },
)
