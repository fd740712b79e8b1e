import {
  decodePeerReport,
  type Digest,
  digest,
  encodePeerReport,
  Epoch,
  GroupName,
  Partition,
  type PeerReport,
  ReplicaId,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { ForkDetector } from "../../../src/modes/state-machine/fork.ts"
import { byzantine } from "../../counter.ts"
import { Cluster } from "../../harness/cluster.ts"
import { at } from "../../harness/now.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]

/** Three replicas that have executed three entries. */
function world(): Cluster {
  const w = new Cluster(byzantine)
  w.client.issue("add", "a", 1)
  w.run()
  w.client.issue("add", "a", 1)
  w.run()
  return w
}

/** Ticks a replica and returns its peer report. */
function reportOf(w: Cluster, name: ReplicaId): Uint8Array {
  const output = w
    .replica(name)
    .step({ _tag: "Tick" }, at(1))
    .find(({ _tag }) => _tag === "SendToPeer")
  if (output?._tag !== "SendToPeer") throw new Error(`${name} told its peers nothing`)
  return output.bytes
}

function deliver(w: Cluster, from: ReplicaId, bytes: Uint8Array): void {
  w.step(r0, { _tag: "Peer", from, bytes })
}

/** Returns the same report with a different chain. */
function forged(bytes: Uint8Array): Uint8Array {
  const report = decodePeerReport(bytes)
  return encodePeerReport({ ...report, chain: "0".repeat(64) as typeof report.chain })
}

describe("a log fork", () => {
  it("is not reported while all replicas read the same log", () => {
    const w = world()
    for (const peer of [r1, r2]) deliver(w, peer, reportOf(w, peer))
    expect(w.seen.halts).toEqual([])
  })

  it("makes a replica rejoin when f+1 peers contradict it", () => {
    const w = world()
    deliver(w, r1, forged(reportOf(w, r1)))
    expect(w.seen.halts).toEqual([])
    deliver(w, r2, forged(reportOf(w, r2)))
    expect(w.seen.halts.map(({ report }) => report.reason)).toEqual(["log-forked"])
    expect(w.seen.halts[0]?.report.detail).toMatch(/r1 \(at 3\), r2 \(at 3\)/)
  })

  it("is not inferred from one peer's repeated reports, as that peer may be faulty", () => {
    const w = world()
    const lie = forged(reportOf(w, r1))
    for (let i = 0; i < 5; i++) deliver(w, r1, lie)
    deliver(w, r2, reportOf(w, r2))
    expect(w.seen.halts).toEqual([])
  })

  it("is detected when the replica reaches the position that its peers reported", () => {
    const w = world()
    w.client.issue("add", "a", 1)
    w.run([r1, r2])
    for (const peer of [r1, r2]) deliver(w, peer, forged(reportOf(w, peer)))
    expect(w.seen.halts).toEqual([])
    w.read(r0)
    expect(w.seen.halts.map(({ report }) => report.reason)).toEqual(["log-forked"])
    expect(w.replica(r0).status.executed).toBe(2)
  })

  it("is reported to a peer on the other branch once per broadcast interval, as reports may be lost", () => {
    const w = world()
    const other = forged(reportOf(w, r1))
    reportOf(w, r0)
    const answers = (): number =>
      w
        .replica(r0)
        .step({ _tag: "Peer", from: r1, bytes: other })
        .filter(({ _tag }) => _tag === "SendToPeer").length
    // Two replicas that disagree must not reply to each other forever.
    expect([answers(), answers(), answers()]).toEqual([1, 0, 0])
    let ticks = 0
    const tick = () => w.replica(r0).step({ _tag: "Tick" }, at(++ticks))
    while (!tick().some(({ _tag }) => _tag === "SendToPeer")) expect(answers()).toBe(0)
    expect([answers(), answers()]).toEqual([1, 0])
  })

  it("is not inferred from reports that are under a false name, from unknown senders, or malformed", () => {
    const w = world()
    const lie = forged(reportOf(w, r1))
    deliver(w, r2, lie)
    deliver(w, r0, lie)
    deliver(w, ReplicaId("mallory"), lie)
    deliver(w, r1, Buffer.from("nonsense"))
    deliver(w, r1, lie)
    expect(w.seen.halts).toEqual([])
    expect(w.replica(r0).status.malformed).toBe(4)
  })
})

describe("a peer that disagreed once", () => {
  it("and has agreed since does not count towards a fork", () => {
    const fork = new ForkDetector(2)
    const chainAt = (seq: number): Digest => digest(`right ${seq}`)
    const report = (replica: ReplicaId, seq: number, chain: Digest): PeerReport => ({
      group: GroupName("group"),
      epoch: Epoch(1),
      partition: Partition(0),
      replica,
      seq,
      schema: { number: 0, versions: new Map() },
      onProbation: false,
      setting: "state-machine",
      votersMin: 2,
      chain,
    })
    let applied = 0
    const execute = (until: number): void => {
      while (applied < until) {
        applied++
        fork.executed(applied, chainAt(applied))
      }
    }
    execute(50)
    fork.handleReport(report(r1, 50, digest("wrong")))
    // The peer has rejoined. This replica lags by slightly more than the peer executes between two reports.
    for (let seq = 100; seq < 10_000; seq += 50) {
      fork.handleReport(report(r1, seq, chainAt(seq)))
      execute(seq - 60)
    }
    fork.handleReport(report(r2, applied, digest("wrong, too")))
    expect(fork.verdict).toBeUndefined()
  })
})
