import {
  decodeVoteStatement,
  decodeVote,
  encodeVoteStatement,
  encodeVote,
  Epoch,
  OPERATOR_SOURCE,
  ReplicaId,
  type Roster,
  CORE_ENTRIES,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { at } from "../../harness/now.ts"

const [r0, r1, r2, r3] = ["r0", "r1", "r2", "r3"].map(ReplicaId) as [
  ReplicaId,
  ReplicaId,
  ReplicaId,
  ReplicaId,
] // four names above
const second = roster(2, [r0, r1, r3], [])

function roster(epoch: number, voters: ReadonlyArray<ReplicaId>, standbys: ReadonlyArray<ReplicaId>): Roster {
  return { epoch: Epoch(epoch), voters, standbys }
}

/** Three voters and a fourth, unlisted replica. All have executed one command. */
function world(): Cluster {
  const w = new Cluster(byzantine)
  w.restart(r3)
  w.client.issue("add", "a", 1)
  w.run([r0, r1, r2, r3])
  return w
}

/** Appends a roster change as the operator and delivers it to `readers`. */
function state(w: Cluster, next: Roster, readers: ReadonlyArray<ReplicaId> = [r0, r1, r2, r3]): void {
  w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: next }))
  for (const reader of readers) w.read(reader)
}

/** Notifies the client of a roster. */
function tell(w: Cluster, next: Roster): void {
  w.client.step({ _tag: "Roster", roster: next, nowMs: w.nowMs })
}

/** Lists the sender and epoch of each vote in flight to the client. */
function votes(w: Cluster): ReadonlyArray<string> {
  return w.network.toClient.map(
    ({ from, bytes }) => `${from} in ${decodeVoteStatement(decodeVote(bytes).statement).epoch}`,
  )
}

/** Rewrites a vote with another replica's name and another epoch. */
function claimed(bytes: Uint8Array, replica: ReplicaId, epoch: number): Uint8Array {
  const vote = decodeVote(bytes)
  const statement = encodeVoteStatement({ ...decodeVoteStatement(vote.statement), epoch: Epoch(epoch) })
  const [message] = encodeVote(replica, statement, vote.bytes)
  if (message === undefined) throw new Error("a vote is a message")
  return message
}

describe("after a roster change, a replica", () => {
  it("executes without voting while unlisted, and votes from the entry that lists it", () => {
    const w = world()
    expect(w.replica(r3).status).toMatchObject({ role: "unlisted", executed: 1, roster: { epoch: 1 } })
    state(w, second)
    expect(w.replica(r3).status).toMatchObject({ role: "voter", roster: second })
    expect(w.replica(r2).status).toMatchObject({ role: "unlisted", roster: second })
    w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    for (const name of [r0, r2, r3]) w.read(name)
    expect(votes(w)).toEqual(["r0 in 2", "r3 in 2"])
  })

  it("reports its new role to the shell once", () => {
    const w = world()
    w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: roster(2, [r0, r1], [r3]) }))
    const entries = w.log.entries.slice(-1)
    expect(w.replica(r3).step({ _tag: "Entries", entries })).toEqual([
      { _tag: "Report", event: { event: "membership", ...roster(2, [r0, r1], [r3]), role: "standby" } },
    ])
  })

  it("repeats a vote from an earlier epoch in the current one", () => {
    const w = world()
    w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    expect(votes(w)).toEqual(["r0 in 1"])
    state(w, second)
    w.network.toClient.length = 0
    w.tick(100)
    while (w.network.toReplica.length > 0) w.ask()
    expect(votes(w)).toContain("r0 in 2")
    expect(votes(w)).not.toContain("r2 in 2")
  })

  it("ignores a roster that is not from an operator, reuses an epoch, or has too few voters", () => {
    const w = world()
    w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: second }), "replica.r0")
    w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: second }), "client.operator")
    w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: roster(2, [r0], []) }))
    w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: second }), OPERATOR_SOURCE)
    w.put(CORE_ENTRIES.encode("Reconfiguration", { roster: roster(2, [r1, r2], []) }), OPERATOR_SOURCE)
    w.read(r0)
    expect(w.replica(r0).status).toMatchObject({ roster: second, malformed: 4 })
  })

  it("does not count former voters towards a fork", () => {
    const w = world()
    const lie = (from: ReplicaId): void => {
      const [told] = w.replica(from).step({ _tag: "Tick" }, at(1))
      if (told?._tag !== "SendToPeer") throw new Error(`${from} told nothing`)
      const bytes = Buffer.from(told.bytes)
      bytes.fill("0", bytes.length - 64)
      w.step(r0, { _tag: "Peer", from, bytes })
    }
    lie(r2)
    state(w, second)
    lie(r1)
    lie(r2)
    expect(w.seen.halts).toEqual([])
    lie(r3)
    expect(w.seen.halts.map(({ report }) => report.reason)).toEqual(["log-forked"])
  })
})

describe("after a roster change, a client", () => {
  it("gets a pending call's result from the new voters", () => {
    const w = world()
    state(w, second)
    const call = w.client.issue("add", "a", 1)
    w.run([r0, r1, r2, r3])
    expect(call.settled).toBe(0)
    expect(w.seen.refreshes).toBe(1)
    tell(w, second)
    w.run([r0, r3])
    expect(value(call)).toBe(2)
  })

  it("completes a pending session opening with the new voters immediately", () => {
    const w = new Cluster(byzantine)
    w.restart(r3)
    state(w, second)
    const call = w.client.issue("add", "a", 1)
    w.run([r0, r1, r2, r3])
    expect(call.settled).toBe(0) // all replied, but in an epoch unknown to the client
    tell(w, second)
    w.run([r0, r1, r2, r3])
    expect(call.outcome).toMatchObject({ value: 1 })
  })

  it("never combines votes from different epochs", () => {
    const w = world()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    w.vote()
    state(w, second)
    tell(w, second)
    expect(call.settled).toBe(0)
    w.network.toClient.length = 0
    while (w.network.toReplica.length > 0) w.ask()
    const again = w.network.toClient.find(({ from }) => from === r3)
    if (again === undefined) throw new Error("r3 was asked")
    const step = (from: ReplicaId, bytes: Uint8Array) =>
      w.client.step({ _tag: "Reply", from, bytes, nowMs: w.nowMs })
    // A removed voter in the old and the new epoch, then a current voter in the old epoch.
    step(r2, claimed(again.bytes, r2, 1))
    step(r2, claimed(again.bytes, r2, 2))
    step(r1, claimed(again.bytes, r1, 1))
    step(r3, again.bytes)
    expect(call.settled).toBe(0)
    step(r1, claimed(again.bytes, r1, 2))
    expect(value(call)).toBe(2)
  })

  it("ignores any number of votes from an unknown epoch", () => {
    const w = world()
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    const [vote] = w.network.toClient.splice(0)
    if (vote === undefined) throw new Error("r0 voted")
    for (const name of [r0, r1, r2]) {
      const bytes = claimed(vote.bytes, name, 99)
      w.client.step({ _tag: "Reply", from: name, bytes, nowMs: w.nowMs })
    }
    expect(call.settled).toBe(0)
    expect(w.seen.refreshes).toBe(1)
  })

  it("backs off roster refreshes while nothing changes, and resets the backoff after a change", () => {
    const w = world()
    state(w, second)
    w.client.issue("add", "a", 1)
    w.run([])
    w.read(r0)
    const [vote] = w.network.toClient.splice(0)
    if (vote === undefined) throw new Error("r0 voted")
    const refreshes: Array<number> = []
    for (let ms = 0; ms < 10_000; ms += 20) {
      w.nowMs += 20
      const before = w.seen.refreshes
      w.client.step({ _tag: "Reply", from: r0, bytes: vote.bytes, nowMs: w.nowMs })
      if (w.seen.refreshes > before) refreshes.push(w.nowMs)
    }
    expect(refreshes.length).toBeLessThan(12)
    const gaps = refreshes.slice(1).map((nowMs, i) => nowMs - (refreshes[i] ?? 0))
    expect(gaps).toEqual(gaps.toSorted((a, b) => a - b))
    tell(w, second)
    const before = w.seen.refreshes
    const later = claimed(vote.bytes, r0, 3)
    w.client.step({ _tag: "Reply", from: r0, bytes: later, nowMs: w.nowMs })
    expect(w.seen.refreshes).toBe(before + 1)
  })

  it("refreshes the roster when no replica replies", () => {
    const w = world()
    const call = w.client.issue("add", "a", 1)
    w.run([])
    for (let i = 0; i < 100; i++) w.tick(20)
    expect(call.settled).toBe(0)
    expect(w.seen.refreshes).toBeGreaterThan(0)
  })

  it("ignores a roster older than its own", () => {
    const w = world()
    state(w, second)
    tell(w, second)
    tell(w, roster(1, [r0, r1, r2], []))
    const call = w.client.issue("add", "a", 1)
    w.run([r0, r3])
    expect(value(call)).toBe(2)
  })
})
