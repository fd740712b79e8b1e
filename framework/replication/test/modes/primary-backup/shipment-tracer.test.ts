import { ReplicaId } from "@lockstep/core"
import { primaryBackup, type ReplicationMode, type BackupReplicationObserver } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"

const synchronous = primaryBackup({ replication: "synchronous" })
const asynchronous = primaryBackup({ replication: "asynchronous" })
const TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
const NONE = ReplicaId("none")

/** Starts an in-sync group with its notices cleared, and records the shipment events of traced commands. */
function startGroup(mode: ReplicationMode) {
  const told: Array<string> = []
  const shipments: BackupReplicationObserver = {
    recorded: ({ position }) => ({
      shipped: (backup) => {
        told.push(`${position} is sent to ${backup}`)
        return { end: (how) => void told.push(`${position} to ${backup}: ${how}`) }
      },
    }),
  }
  const group = new Cluster(mode, { shipments })
  group.advance(1000)
  group.call("add", "a", 1)
  const primary = group.primary ?? NONE
  const [first = NONE, second = NONE] = group.names.filter((name) => name !== primary)
  group.seen.notices.length = 0
  return { group, told, primary, first, second }
}

describe("a record of a traced command", () => {
  it("is reported once per backup when it is first sent, and when the backup holds it", () => {
    const { group, told, first, second } = startGroup(synchronous)
    expect(told).toEqual([])
    group.client.trace = TRACE
    group.call("add", "a", 1)
    expect(told.toSorted()).toEqual(
      [first, second].flatMap((backup) => [`3 is sent to ${backup}`, `3 to ${backup}: held`]).toSorted(),
    )
    group.client.trace = undefined
    group.call("add", "a", 1)
    expect(told).toHaveLength(4)
  })

  it("is reported once even if it is lost and resent", () => {
    const { group, told, first, second } = startGroup(asynchronous)
    group.client.trace = TRACE
    group.network.cut.add(first)
    group.call("add", "a", 1)
    group.advance(300)
    expect(told).toEqual([`3 is sent to ${first}`, `3 is sent to ${second}`, `3 to ${second}: held`])
    group.network.cut.delete(first)
    group.advance(300)
    // The first copy was lost, so this one was resent.
    expect(told.slice(3)).toEqual([`3 to ${first}: held`])
  })

  it("ends its span when the backup falls out of sync, and is not reported again on catch-up", () => {
    const { group, told, first } = startGroup(synchronous)
    group.client.trace = TRACE
    group.network.cut.add(first)
    group.call("add", "a", 1)
    group.advance(1000)
    group.call("add", "a", 1)
    group.network.cut.delete(first)
    group.advance(1000)
    expect(group.isWhole).toBe(true)
    expect(told.filter((text) => text.includes(first))).toEqual([
      `3 is sent to ${first}`,
      `3 to ${first}: late`,
    ])
  })

  it("ends its span when the backup restarts", () => {
    const { group, told, first } = startGroup(asynchronous)
    group.client.trace = TRACE
    group.network.cut.add(first)
    group.call("add", "a", 1)
    group.network.cut.delete(first)
    group.stop(first)
    // Keep the log from showing the restart.
    group.log.isAway = true
    group.start(first)
    group.advance(200)
    expect(told.filter((text) => text.includes(first))).toEqual([
      `3 is sent to ${first}`,
      `3 to ${first}: restarted`,
    ])
  })

  it("ends its spans when the primary is deposed", () => {
    const { group, told, primary, first, second } = startGroup(synchronous)
    group.client.trace = TRACE
    group.network.partition([
      [primary, "c"],
      [first, second, "log"],
    ])
    group.call("add", "a", 1)
    group.advance(3000)
    expect(told).toHaveLength(2)
    group.network.partition([])
    group.advance(100)
    expect(told.slice(2)).toEqual([`3 to ${first}: failover`, `3 to ${second}: failover`])
  })
})

describe("a backup that does not read", () => {
  it("is sent only a few MB per second, so that the servers do not disconnect it", () => {
    const { group, first } = startGroup(asynchronous)
    group.network.isLost = (to) => to === first
    for (let i = 0; i < 12; i++) group.call("add", "a", "x".repeat(400_000)) // each call adds 400 kB of state
    group.seen.peerMessages.length = 0
    group.advance(4000)
    const sentBytes = group.seen.peerMessages.reduce(
      (sum, { to, bytes }) => sum + (to === first ? bytes.length : 0),
      0,
    )
    expect(sentBytes).toBeGreaterThan(1_000_000)
    expect(sentBytes).toBeLessThan(40_000_000)
    group.network.isLost = () => false
    group.advance(4000)
    expect(group.isWhole).toBe(true)
  })
})

describe("a primary's operator notices", () => {
  it("report that it serves, and how long the previous primary was silent", () => {
    const { group, primary } = startGroup(synchronous)
    group.stop(primary)
    group.advance(3000)
    const serves = group.seen.notices.filter(({ notice }) => notice.event === "serves")
    expect(serves).toEqual([
      {
        from: group.primary,
        notice: {
          event: "serves",
          term: 2,
          lossWindow: 0,
          cause: "failover",
          before: primary,
          silentMs: expect.any(Number),
        },
      },
    ])
    const [silentMs = 0] = serves.map(({ notice }) => ("silentMs" in notice ? notice.silentMs : 0))
    expect(silentMs).toBeGreaterThan(700) // the lease minus the age of its last renewal
    expect(silentMs).toBeLessThan(1300)
  })

  it("are not repeated for terms replayed after a restart", () => {
    const { group, primary, first } = startGroup(synchronous)
    group.tell(primary, { _tag: "HandOver", to: first })
    group.advance(1000)
    const before = group.seen.terms.filter(({ report }) => report.isPrimary).length
    group.seen.notices.length = 0
    group.stop(primary)
    group.start(primary)
    group.stop(first)
    group.start(first)
    expect(group.seen.terms.filter(({ report }) => report.isPrimary)).toHaveLength(before)
    expect(group.seen.notices).toEqual([])
  })

  it("report which replicas leave the in-sync set and why, and which rejoin", () => {
    const { group, primary, first, second } = startGroup(asynchronous)
    const changes = () =>
      group.seen.notices.splice(0).map(({ from, notice }) => {
        if (notice.event === "serves") return `${from} serves: ${notice.cause}`
        const left = notice.left.map(({ replica, reason }) => `${replica} is out: ${reason}`)
        return [from, ...left, ...notice.joined].join(", ")
      })
    group.network.cut.add(first)
    group.advance(1000)
    expect(changes()).toEqual([`${primary}, ${first} is out: late`])
    group.network.cut.delete(first)
    group.advance(1000)
    expect(changes()).toEqual([`${primary}, ${first}`])
    group.tell(first, { _tag: "Leave" })
    group.advance(200)
    expect(changes()).toEqual([`${primary}, ${first} is out: leaving`])
    group.stop(first)
    group.start(first)
    group.advance(1000)
    expect(changes()).toEqual([`${primary}, ${first}`])
    group.stop(second)
    group.start(second)
    group.advance(1000)
    expect(changes()).toEqual([`${primary}, ${second} is out: restarted, ${second}`])
    group.tell(primary, { _tag: "HandOver", to: first })
    group.advance(1000)
    expect(changes()).toEqual([
      `${first}, ${second} is out: hand-over`,
      `${first} serves: hand-over`,
      `${first}, ${second}`,
    ])
  })
})
