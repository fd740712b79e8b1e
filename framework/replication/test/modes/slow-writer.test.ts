import { ReplicaId } from "@lockstep/core"
import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine } from "../counter.ts"
import { type Call, value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import { Quorums, Tallies } from "./leaderless/harness.ts"
import { Basket, merging } from "./multi-master/harness.ts"

const [R0, R1] = [ReplicaId("r0"), ReplicaId("r1")]
const OPTIONS = { checkpointEveryBatches: 5, unwrittenBytesMax: 200 }
const synchronous = primaryBackup({ replication: "synchronous" })

const MODES = {
  "a state machine": () => new Cluster(byzantine, OPTIONS),
  "a primary": () => new Cluster(synchronous, OPTIONS),
  "a multi-master replica": () => new Cluster(merging, { ...OPTIONS, actors: [Basket] }),
  "a leaderless replica": () => new Quorums(Tallies, OPTIONS),
}

const add = (cluster: Cluster) => cluster.call("add", "k", cluster instanceof Quorums ? "a" : 1)

function started(mode: keyof typeof MODES): Cluster {
  const cluster = MODES[mode]()
  cluster.advance(2000)
  return cluster
}

function setWriters(cluster: Cluster, isStuck: boolean, names = cluster.names): void {
  for (const name of names) cluster.node(name).disk.isWriterStuck = isStuck
}

/** Writes one call at a time, until a call gets no result at once. */
function writeUntilHeld(cluster: Cluster): ReadonlyArray<Call> {
  const calls = [add(cluster)]
  while (calls.length < 60 && calls.at(-1)?.outcome !== undefined) calls.push(add(cluster))
  return calls
}

describe("a checkpoint's writer that is behind", () => {
  it.each(Object.keys(MODES) as Array<keyof typeof MODES>)("makes %s wait, and no write is lost", (mode) => {
    const cluster = started(mode)
    setWriters(cluster, true)
    const calls = writeUntilHeld(cluster)
    expect(calls.length).toBeGreaterThan(2)
    expect(calls.length).toBeLessThan(20)
    setWriters(cluster, false)
    cluster.advance(2000)
    const kept = calls.filter(({ error }) => error?.tookEffect !== "no")
    expect(calls.length - kept.length).toBeLessThanOrEqual(mode === "a leaderless replica" ? 1 : 0)
    expect(value(cluster.call("get", "k"))).toBe(kept.length)
    expect(add(cluster).outcome).toMatchObject({ _tag: "Returned" })
  })

  it("holds only its own voter, which is not ready meanwhile and then catches up", () => {
    const cluster = started("a state machine")
    setWriters(cluster, true, [R0])
    expect(writeUntilHeld(cluster)).toHaveLength(60)
    expect(cluster.replica(R0).status.executed).toBeLessThan(20)
    cluster.advance(6000)
    expect(cluster.replica(R0).status).toMatchObject({
      caughtUp: false,
      waits: expect.stringMatching(/its disk has written/),
    })
    setWriters(cluster, false)
    cluster.run()
    const peer = cluster.replica(R1).status
    expect(cluster.replica(R0).status).toMatchObject({
      caughtUp: true,
      applied: peer.applied,
      heldEntries: 0,
    })
    expect(cluster.replica(R0).status.stateDigest()).toBe(peer.stateDigest())
  })

  it("executes each held entry once, although the log delivers it again", () => {
    const cluster = started("a state machine")
    setWriters(cluster, true, [R0])
    writeUntilHeld(cluster)
    cluster.node(R0).reattach()
    cluster.advance(5000)
    setWriters(cluster, false)
    cluster.run()
    expect(cluster.replica(R0).status).toMatchObject({ executed: 60, halted: undefined })
  })

  it("keeps a backup from taking further records, until the primary goes on without it", () => {
    const cluster = started("a primary")
    const backup = cluster.names.find((name) => name !== cluster.primary) ?? R0
    setWriters(cluster, true, [backup])
    const held = writeUntilHeld(cluster).at(-1)
    cluster.advance(3000)
    expect([held?.outcome?._tag, cluster.term()?.inSync.includes(backup)]).toEqual(["Returned", false])
    expect(writeUntilHeld(cluster)).toHaveLength(60)
    expect(cluster.replica(backup).status.applied).toBeLessThan(20)
    setWriters(cluster, false)
    cluster.advance(5000)
    const digests = new Set(cluster.names.map((name) => cluster.replica(name).status.stateDigest()))
    expect([digests.size, cluster.isWhole]).toEqual([1, true])
  })

  it("makes a primary leave its role to a replica whose disk works", () => {
    const cluster = started("a primary")
    const { primary = R0 } = cluster
    setWriters(cluster, true, [primary])
    writeUntilHeld(cluster)
    cluster.advance(15_000)
    expect(cluster.primary).not.toBe(primary)
    expect(cluster.replica(primary).status).toMatchObject({
      caughtUp: false,
      waits: expect.stringMatching(/its disk has written/),
    })
    const later = add(cluster)
    cluster.advance(3000)
    expect(later.outcome).toMatchObject({ _tag: "Returned" })
  })

  it("refuses a primary's waiting call as overload at its deadline", () => {
    const cluster = new Cluster(synchronous, {
      ...OPTIONS,
      limits: { deadlineMs: 2000 },
    })
    cluster.advance(2000)
    setWriters(cluster, true)
    const held = writeUntilHeld(cluster).at(-1)
    cluster.advance(3000)
    expect(held?.error).toMatchObject({ name: "Overloaded", tookEffect: "no" })
  })
})
