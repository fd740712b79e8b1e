import { ReplicaId, CLIENT_CAPABILITY_MARKS } from "@lockstep/core"
import { primaryBackup, type ReplicationMode } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"

const synchronous = primaryBackup({ replication: "synchronous" })
const semiSynchronous = primaryBackup({ replication: "semi-synchronous", acknowledgements: 1 })
const asynchronous = primaryBackup({ replication: "asynchronous" })
const SETTINGS = [synchronous, semiSynchronous, asynchronous]

/** Starts a group with an elected primary and in-sync backups. */
function startGroup(mode: ReplicationMode) {
  const group = new Cluster(mode)
  group.advance(1000)
  const primary = group.primary ?? ReplicaId("none")
  const backups = group.names.filter((name) => name !== primary)
  const [first = primary, second = primary] = backups
  return { group, primary, backups, first, second }
}

const returned = (value: unknown) => ({ outcome: { _tag: "Returned", value } })

describe("a primary-backup group", () => {
  it.each(SETTINGS)("executes commands and queries ($clientKey)", (mode) => {
    const group = new Cluster(mode)
    group.advance(500)
    const call = group.call("add", "a", 3)
    group.advance(500)
    expect(call).toEqual({ outcome: { _tag: "Returned", value: 3 } })
    expect(group.call("get", "a")).toEqual({ outcome: { _tag: "Returned", value: 3 } })
  })

  it.each(SETTINGS)("elects an up-to-date primary when the primary fails ($clientKey)", (mode) => {
    const group = new Cluster(mode)
    group.advance(1000)
    for (let i = 0; i < 10; i++) group.call("add", "a", 1)
    group.advance(500)
    const first = group.primary
    expect(first).toBeDefined()
    group.stop(first ?? ReplicaId("none"))
    group.advance(2000)
    expect(group.primary).not.toBe(first)
    const call = group.call("get", "a")
    group.advance(1000)
    expect(call).toEqual({ outcome: { _tag: "Returned", value: 10 } })
    const more = group.call("add", "a", 1)
    group.advance(1000)
    expect(more).toEqual({ outcome: { _tag: "Returned", value: 11 } })
    group.start(first ?? ReplicaId("none"))
    group.advance(2000)
    const term = group.term()
    expect(term?.inSync).toHaveLength(3)
  })

  it.each(SETTINGS)(
    "elects a new primary promptly even if the log's clock went back an hour ($clientKey)",
    (mode) => {
      const group = new Cluster(mode)
      group.log.aheadMs = 3_600_000
      group.advance(1000)
      const first = group.primary ?? ReplicaId("none")
      group.log.aheadMs = 0
      group.stop(first)
      group.advance(3000)
      expect(group.primary).not.toBe(first)
      expect(group.call("add", "a", 1)).toEqual(returned(1))
    },
  )
})

describe("a synchronous primary", () => {
  it("waits for an in-sync backup's acknowledgement until the log shows that it is out of sync", () => {
    const { group, primary, first } = startGroup(synchronous)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
    group.network.cut.add(first)
    const call = group.call("add", "a", 1)
    group.advance(400)
    expect(call).toEqual({})
    group.advance(400)
    expect(call).toEqual(returned(2))
    expect(group.term(primary)?.inSync).not.toContain(first)
  })

  it("does not treat a backup as out of sync before the log confirms it", () => {
    const { group, primary, first } = startGroup(synchronous)
    group.call("add", "a", 1)
    group.network.cut.add(first)
    group.log.isAway = true
    const call = group.call("add", "a", 1)
    group.advance(3000)
    expect(call).toEqual({})
    expect(group.primary).toBe(primary)
    group.log.isAway = false
    group.advance(500)
    expect(call).toEqual(returned(2))
  })

  it("needs two disks by default, one if it is alone, and a choice if it has one backup", () => {
    const disksOf = (replicas: number): number =>
      primaryBackup({ replication: "synchronous", replicas }).holders
    expect([1, 3, 5].map(disksOf)).toEqual([1, 2, 2])
    expect(() => disksOf(2)).toThrow("Two synchronous replicas need `inSyncMin`")
    expect(primaryBackup({ replication: "synchronous", replicas: 2, inSyncMin: 1 }).holders).toBe(1)
  })

  it("acknowledges nothing with one disk after it has taken over an in-sync set of one", () => {
    const { group, primary, first, second } = startGroup(
      primaryBackup({ replication: "synchronous", inSyncMin: 1 }),
    )
    for (const backup of [first, second]) group.stop(backup)
    group.advance(1000)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
    const { term = 0 } = group.term(primary) ?? {}
    group.restart(primary, { mode: synchronous })
    while (group.term(primary)?.isPrimary !== true || group.term(primary)?.term === term) group.advance(50)
    const call = group.call("add", "a", 1)
    group.advance(3000)
    expect(call.outcome).toBeUndefined()
    group.start(first) // still with `inSyncMin: 1`
    group.advance(2000)
    expect(call).toEqual(returned(2))
  })

  it("refuses writes while fewer than `inSyncMin` replicas are in sync", () => {
    const { group, first, second } = startGroup(synchronous)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
    group.stop(first)
    group.stop(second)
    group.advance(4000)
    expect(group.call("add", "a", 1).error).toMatchObject({ _tag: "NotEnoughReplicas", tookEffect: "no" })
    group.start(first)
    group.advance(2000)
    expect(group.call("add", "a", 1)).toEqual(returned(2))
  })

  it("lets a write wait while one backup is down and the other is briefly away", () => {
    const { group, first, second } = startGroup(synchronous)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
    group.stop(first)
    group.advance(5000)
    group.stop(second)
    group.advance(1000)
    const call = group.call("add", "a", 1)
    group.advance(500)
    group.start(second)
    group.advance(3000)
    expect(call).toEqual(returned(2))
  })

  it("is not replaced by an out-of-sync replica", () => {
    const { group, primary, first, second } = startGroup(synchronous)
    group.network.cut.add(first)
    group.call("add", "a", 1)
    group.advance(1000)
    group.stop(primary)
    group.stop(second)
    group.network.cut.clear()
    group.advance(5000)
    expect(group.primary).toBe(primary)
    group.start(second)
    group.advance(5000)
    // Every in-sync replica has restarted, so the election needs all of them.
    expect(group.primary).toBe(primary)
    group.start(primary)
    group.advance(3000)
    expect(group.call("get", "a")).toEqual(returned(1))
  })
})

describe("an old primary", () => {
  it.each(SETTINGS)("serves no read once another primary may have been elected ($clientKey)", (mode) => {
    const { group, primary } = startGroup(mode)
    group.call("add", "a", 1)
    const backups = group.names.filter((name) => name !== primary)
    group.network.partition([
      [primary, "c"],
      [...backups, "log"],
    ])
    group.advance(3000)
    expect(group.primary).not.toBe(primary)
    const call = group.call("get", "a")
    expect(call).toEqual({})
    group.network.partition([])
    group.advance(1000)
    expect(call).toEqual(returned(1))
  })

  it.each([synchronous, semiSynchronous])(
    "truncates records that were never acknowledged ($clientKey)",
    (mode) => {
      const { group, primary, first, second } = startGroup(mode)
      group.call("add", "a", 1)
      group.network.partition([
        [primary, "c"],
        [first, second, "log"],
      ])
      const lost = group.call("add", "a", 10)
      group.advance(3000)
      expect(lost).toEqual({})
      expect(group.primary).not.toBe(primary)
      group.network.partition([])
      group.advance(2000)
      expect(lost.error).toMatchObject({ _tag: "OutcomeUnknown", tookEffect: "unknown" })
      expect(group.call("get", "a")).toEqual(returned(1))
      expect(group.term(primary)?.truncated).toBe(1)
      const again = group.retry(lost)
      group.advance(500)
      expect(again).toEqual(returned(11))
    },
  )
})

describe("a semi-synchronous primary", () => {
  it("refuses writes while too few backups can acknowledge them", () => {
    const { group, first, second } = startGroup(semiSynchronous)
    group.stop(first)
    group.advance(1000)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
    group.stop(second)
    group.advance(4000)
    expect(group.call("add", "a", 1).error).toMatchObject({ _tag: "NotEnoughReplicas" })
  })

  it("does not count its own stall against its backups", () => {
    const { group } = startGroup(semiSynchronous)
    group.advance(1000)
    expect(group.isWhole).toBe(true)
    const before = group.seen.notices.length
    group.nowMs += 700
    expect(group.call("add", "a", 1)).toEqual(returned(1))
    group.nowMs += 700
    group.advance(50)
    expect(group.call("add", "a", 1)).toEqual(returned(2))
    expect(group.seen.notices.slice(before)).toEqual([])
  })

  it('with `below: "degrade"` logs the degradation first, then continues and counts the commands', () => {
    const { group, primary, first, second } = startGroup(
      primaryBackup({ replication: "semi-synchronous", acknowledgements: 1, below: "degrade" }),
    )
    group.stop(first)
    group.stop(second)
    const call = group.call("add", "a", 1)
    expect(call).toEqual({})
    group.advance(1000)
    expect(call).toEqual(returned(1))
    const term = group.term(primary)
    expect(term).toMatchObject({ degraded: true, degradedCommands: 1, acknowledgements: 0 })
    group.start(first)
    group.advance(1000)
    expect(group.term(primary)).toMatchObject({ degraded: false, acknowledgements: 1 })
  })
})

describe("an asynchronous primary", () => {
  it("loses no more writes than the failover's reported loss window", () => {
    const { group, primary } = startGroup(asynchronous)
    group.call("add", "a", 1)
    group.network.partition([
      [primary, "c"],
      group.names.filter((name) => name !== primary).concat(ReplicaId("log")),
    ])
    const acknowledged = [1, 2, 3].map(() => group.call("add", "a", 1))
    expect(acknowledged).toEqual([returned(2), returned(3), returned(4)])
    group.stop(primary)
    group.network.partition([])
    group.advance(3000)
    const { report } = group.seen.terms.at(-1) ?? {}
    const call = group.call("get", "a")
    group.advance(1000)
    expect(call).toEqual(returned(1))
    expect(report?.lossWindow).toBeGreaterThanOrEqual(3)
  })
})

it("a client with a full window sends a command after earlier queries, and before later ones", () => {
  const group = new Cluster(synchronous, { limits: { windowMax: 1, deadlineMs: 1000 } })
  group.advance(1000)
  group.call("add", "a", 1)
  group.client.issue("get", "a")
  group.client.flush()
  const earlier = group.client.issue("get", "a")
  group.tick(1)
  group.client.issue("add", "a", 1)
  group.tick(200) // the next query is too late to join the earlier query's batch
  const later = group.client.issue("get", "a")
  group.run()
  expect([earlier, later]).toEqual([returned(1), returned(2)])
})

describe("a planned hand-over", () => {
  it.each(SETTINGS)("loses no write and fails no call ($clientKey)", (mode) => {
    const { group, primary, first } = startGroup(mode)
    group.call("add", "a", 1)
    group.tell(primary, { _tag: "HandOver", to: first })
    const call = group.call("add", "a", 1)
    group.advance(300)
    expect(group.primary).toBe(first)
    expect(call).toEqual(returned(2))
  })

  /** Sends a call that reaches the first primary only when the test delivers it. */
  function callInTransit(mode: ReplicationMode) {
    const started = startGroup(mode)
    const { group, primary } = started
    group.renewClient(undefined, `c${CLIENT_CAPABILITY_MARKS}0`)
    group.call("add", "a", 1)
    group.network.isSlow = (to) => to === primary
    return { ...started, call: group.call("add", "a", 1) }
  }

  it.each(SETTINGS)("executes a call once that the old primary never answers ($clientKey)", (mode) => {
    const { group, primary, first, call } = callInTransit(mode)
    group.tell(primary, { _tag: "HandOver", to: first })
    group.advance(2000)
    expect(call).toEqual(returned(2))
    group.deliver()
    expect(group.call("get", "a")).toEqual(returned(2))
  })

  it("leaves a call undecided that was sent to a primary which failed before it", () => {
    const { group, primary, first, second, call } = callInTransit(synchronous)
    group.network.cut.add("c")
    group.stop(primary)
    group.advance(2000)
    const [from, to] = group.primary === first ? [first, second] : [second, first]
    group.tell(from, { _tag: "HandOver", to })
    group.advance(300)
    expect(group.term()).toMatchObject({ term: 3, primary: to })
    group.network.cut.clear()
    group.advance(2000)
    expect(call.error).toMatchObject({ _tag: "OutcomeUnknown", message: expect.stringMatching(/no record/) })
  })
})

describe("a replica that is shutting down", () => {
  it.each(SETTINGS)("hands over to a backup that is staying if it is the primary ($clientKey)", (mode) => {
    const { group, primary, first, second } = startGroup(mode)
    group.call("add", "a", 1)
    group.tell(first, { _tag: "Leave" })
    group.tell(primary, { _tag: "Leave" })
    const call = group.call("add", "a", 1)
    group.advance(200)
    expect(group.primary).toBe(second)
    expect(call).toEqual(returned(2))
    expect(group.term(primary)?.isPrimary).toBe(false)
  })

  it("waits for a briefly unreachable successor", () => {
    const { group, primary, first, second } = startGroup(asynchronous)
    group.network.partition([
      [primary, "log", "c"],
      [first, second],
    ])
    group.advance(400)
    group.tell(primary, { _tag: "Leave" })
    expect(group.term(primary)?.mayLeave).toBe(false)
    group.network.partition([])
    group.advance(150)
    group.tell(primary, { _tag: "Leave" })
    group.advance(50)
    expect(group.primary).not.toBe(primary)
  })

  it("waits for a successor to get in sync, because leaving alone would stop the group", () => {
    const { group, primary, first, second } = startGroup(asynchronous)
    group.network.partition([
      [primary, "log", "c"],
      [first, second],
    ])
    group.advance(900)
    expect(group.term(primary)?.inSync).toEqual([primary])
    group.tell(primary, { _tag: "Leave" })
    expect(group.term(primary)?.mayLeave).toBe(false)
    group.network.partition([])
    for (let i = 0; i < 20; i++) {
      group.advance(50)
      group.tell(primary, { _tag: "Leave" })
    }
    expect(group.primary).not.toBe(primary)
  })

  it("leaves the in-sync set immediately if it is a backup, so no write waits for it", () => {
    const { group, primary, first, second } = startGroup(synchronous)
    expect(group.term(first)?.mayLeave).toBe(false)
    group.tell(first, { _tag: "Leave" })
    group.advance(50)
    expect(group.term(primary)?.inSync).toEqual([primary, second])
    expect(group.term(first)?.mayLeave).toBe(true)
    group.stop(first)
    expect(group.call("add", "a", 1)).toEqual(returned(1))
  })
})

describe("a bounded-staleness query", () => {
  it("is served only by a backup that is fresh enough", () => {
    const { group, first, second } = startGroup(synchronous)
    group.call("add", "a", 1)
    group.advance(300)
    const asked = group.seen.asked.length
    group.client.reads = { maxStalenessMs: 1000 }
    expect(group.call("get", "a")).toEqual(returned(1))
    expect(group.seen.asked.slice(asked)).not.toContain(group.primary)
    group.network.partition([
      [first, second, "c"],
      [group.primary ?? "", "log"],
    ])
    group.advance(900)
    group.client.reads = { maxStalenessMs: 100 }
    const late = group.call("get", "a")
    expect(late).toEqual({})
  })
})
