import { ReplicaId } from "@lockstep/core"
import { primaryBackup, type ReplicaOptions, type ReplicationMode } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"

const EVERY = 5
const SETTINGS = [
  primaryBackup({ replication: "synchronous" }),
  primaryBackup({ replication: "semi-synchronous", acknowledgements: 1 }),
  primaryBackup({ replication: "asynchronous" }),
]
const asynchronous = primaryBackup({ replication: "asynchronous" })

/** Starts a group that takes checkpoints, with a primary and two in-sync backups. */
function startGroup(mode: ReplicationMode, how: Partial<ReplicaOptions> = {}) {
  const group = new Cluster(mode, { checkpointEveryBatches: EVERY, ...how })
  group.advance(1000)
  const primary = group.primary ?? ReplicaId("none")
  const [first = primary, second = primary] = group.names.filter((name) => name !== primary)
  return { group, primary, first, second }
}

function inSync(group: Cluster): unknown {
  return group.term()?.inSync
}

function add(group: Cluster, times: number): void {
  for (let i = 0; i < times; i++) group.call("add", "a", 1)
}

const returned = (value: unknown) => ({ outcome: { _tag: "Returned", value } })

describe("a checkpoint", () => {
  it.each([
    ["is due at the byte threshold, regardless of the record count", 1, true],
    ["is not due below the byte threshold", 1_000_000, false],
  ])("%s", (_, checkpointEveryBytes, isTaken) => {
    const { group, primary } = startGroup(asynchronous, {
      checkpointEveryBatches: 1000,
      checkpointEveryBytes,
    })
    add(group, 6)
    group.advance(2000)
    expect(group.node(primary).disk.checkpoints.newest !== undefined).toBe(isTaken)
  })
})

describe("a backup that cannot catch up from records", () => {
  it.each(SETTINGS)("fetches the primary's checkpoint and returns to sync ($clientKey)", (mode) => {
    const { group, primary, first } = startGroup(mode)
    add(group, 2)
    group.stop(first)
    group.advance(1000)
    add(group, 4 * EVERY)
    // Computing the state digest between checkpoints must not affect the next one.
    for (const { protocol } of group.nodes.values()) protocol?.status.stateDigest()
    add(group, 2 * EVERY)
    group.start(first)
    group.advance(2000)
    expect(group.seen.installed).toBe(1)
    expect(inSync(group)).toHaveLength(3)
    group.stop(primary)
    group.advance(3000)
    const call = group.call("get", "a")
    group.advance(1000)
    expect(call).toEqual(returned(2 + 6 * EVERY))
  })

  it("fetches a checkpoint if it acknowledged writes as primary that were then lost", () => {
    const { group, primary, first, second } = startGroup(asynchronous)
    add(group, 2 * EVERY)
    group.network.partition([
      [primary, "c", "log"],
      [first, second],
    ])
    add(group, 3)
    group.network.partition([
      [primary, "c"],
      [first, second, "log"],
    ])
    group.advance(3000)
    expect(group.primary).not.toBe(primary)
    group.network.partition([])
    group.advance(2000)
    expect(group.seen.installed).toBe(1)
    expect(inSync(group)).toHaveLength(3)
    expect(group.call("get", "a")).toEqual(returned(2 * EVERY))
  })
})

it("admits a backup to an idle group, although a lost renewal would have truncated the log beyond it", () => {
  const { group, primary, first, second } = startGroup(asynchronous)
  add(group, 1)
  group.stop(first)
  group.tell(primary, { _tag: "Checkpoint", reason: "backup" })
  group.advance(2000)
  group.log.isAway = true
  group.network.cut.add(second)
  group.advance(600) // the primary proposes to go on alone, from its own checkpoint
  group.network.cut.clear()
  group.advance(150)
  group.log.isAway = false
  group.start(first)
  group.advance(5000)
  expect([group.primary, inSync(group)]).toEqual([primary, expect.arrayContaining([first, second])])
})
