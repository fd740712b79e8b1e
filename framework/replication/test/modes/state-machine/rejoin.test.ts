import { defineActors } from "@lockstep/actor"
import {
  decodePeerReport,
  digest,
  encodePeerReport,
  type Entry,
  Epoch,
  initialRoster,
  GroupName,
  Partition,
  ReplicaId,
} from "@lockstep/core"
import {
  type ProbationState,
  type ReplicaOutput,
  type ReplicaProtocol,
  stateMachine,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine, Counter } from "../../counter.ts"
import { Cluster } from "../../harness/cluster.ts"
import { at } from "../../harness/now.ts"

const [r0, r1, r2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId] // three names above
const NO_UPGRADE = { number: 0, versions: new Map<string, number>() }
const group = GroupName("group")
const partition = Partition(0)

/** Returns a replica that has read no entries. */
function fresh(name: ReplicaId, probation?: ProbationState): ReplicaProtocol {
  return byzantine.replica({
    group,
    partition,
    replica: name,
    roster: initialRoster([r0, r1, r2]),
    logId: "log",
    definitions: defineActors([Counter]),
    determinism: "guarded",
    checkpointEveryBatches: 1,
    ...(probation && { probation }),
  })
}

/** Returns r0 after it has executed three entries. */
function replica(probation?: ProbationState): ReplicaProtocol {
  const protocol = fresh(r0, probation)
  attach(protocol, 3)
  read(protocol, 1, 2, 3)
  return protocol
}

function attach(protocol: ReplicaProtocol, lastSeq: number, logId = "log"): ReadonlyArray<ReplicaOutput> {
  return protocol.step({ _tag: "Attached", logId, firstSeq: 1, lastSeq })
}

function entry(seq: number, text = `entry ${seq}`): Entry {
  return { seq, timeNs: BigInt(seq), source: "client.x", payload: Buffer.from(text) }
}

function read(protocol: ReplicaProtocol, ...seqs: ReadonlyArray<number>): ReadonlyArray<ReplicaOutput> {
  return show(
    protocol,
    seqs.map((seq) => entry(seq)),
  )
}

function show(protocol: ReplicaProtocol, entries: ReadonlyArray<Entry>): ReadonlyArray<ReplicaOutput> {
  return protocol.step({ _tag: "Entries", entries })
}

/** Reattaches the replica to a log whose entry 3 has changed. */
function readRewritten(protocol: ReplicaProtocol): ReadonlyArray<ReplicaOutput> {
  attach(protocol, 3)
  return show(protocol, [entry(3, "another entry")])
}

/** Delivers a peer's report that it has executed up to `seq`. */
function report(protocol: ReplicaProtocol, from: ReplicaId, seq: number): ReadonlyArray<ReplicaOutput> {
  const said = {
    group,
    epoch: Epoch(1),
    partition,
    replica: from,
    seq,
    chain: digest("theirs"),
    schema: NO_UPGRADE,
    onProbation: false,
    setting: "state-machine",
    votersMin: 2,
  }
  return deliver(protocol, from, encodePeerReport(said))
}

function deliver(
  protocol: ReplicaProtocol,
  from: ReplicaId,
  bytes: Uint8Array,
): ReadonlyArray<ReplicaOutput> {
  return protocol.step({ _tag: "Peer", from, bytes })
}

/** Ticks a replica and returns its peer report. */
function reportOf(protocol: ReplicaProtocol): Uint8Array {
  const ticks = Array.from({ length: 11 }, () => protocol.step({ _tag: "Tick" }, at(1)))
  const tell = ticks.flat().find((output) => output._tag === "SendToPeer")
  if (tell === undefined) throw new Error("it told its peers nothing")
  return tell.bytes
}

function tags(outputs: ReadonlyArray<ReplicaOutput>): ReadonlyArray<string> {
  return outputs.map(({ _tag }) => _tag)
}

/** Returns r0 after two servers have shown it a rewritten log. */
function halted(): ReplicaProtocol {
  const protocol = replica()
  readRewritten(protocol)
  readRewritten(protocol)
  expect(protocol.status.halted?.reason).toBe("log-rewritten")
  return protocol
}

describe("a replica whose log was rewritten", () => {
  it("reports it, and continues if another server has the intact log", () => {
    const protocol = replica()
    const [complaint] = readRewritten(protocol)
    expect(complaint).toMatchObject({ _tag: "Reattach", complaint: { reason: "log-rewritten", applied: 3 } })
    attach(protocol, 4)
    expect(read(protocol, 3, 4)).toEqual([])
    expect(protocol.status).toMatchObject({ applied: 4, halted: undefined })
    expect(tags(readRewritten(protocol))).toEqual(["Reattach"])
  })

  it("reports it again instead of halting if a server showed the intact log in between, even with no new entries", () => {
    const protocol = replica()
    readRewritten(protocol)
    attach(protocol, 3)
    read(protocol, 3)
    expect(tags(readRewritten(protocol))).toEqual(["Reattach"])
    // Not if that server claims more entries than it delivers.
    attach(protocol, 5)
    read(protocol, 3)
    expect(tags(readRewritten(protocol))).toEqual(["SendToPeer", "Halt"])
  })

  it("halts if a second server shows the same change", () => {
    const protocol = replica()
    readRewritten(protocol)
    expect(tags(readRewritten(protocol))).toEqual(["SendToPeer", "Halt"])
    expect(read(protocol, 4)).toEqual([])
  })

  it("rejoins only once f+1 voters advance past its halt", () => {
    const protocol = halted()
    expect(report(protocol, r1, 3)).toEqual([])
    expect(report(protocol, r1, 9)).toEqual([])
    expect(report(protocol, r1, 10)).toEqual([])
    expect(report(protocol, ReplicaId("stranger"), 10)).toEqual([])
    expect(report(protocol, r0, 10)).toEqual([])
    expect(report(protocol, r2, 4)).toEqual([])
    const [rejoin] = report(protocol, r2, 5)
    expect(rejoin).toMatchObject({ _tag: "Rejoin", report: { reason: "log-rewritten", applied: 3 } })
    expect(report(protocol, r2, 6)).toEqual([])
  })

  it("gets the position of an idle peer at once, so that it notices that peer's next step", () => {
    const peer = fresh(r1)
    attach(peer, 4)
    read(peer, 1, 2, 3, 4)
    const tick = () => tags(peer.step({ _tag: "Tick" })).includes("SendToPeer")
    expect([tick(), tick()]).toEqual([true, false])
    peer.step({ _tag: "Peer", from: r0, bytes: reportOf(replica()) })
    expect([tick(), tick()]).toEqual([true, false])
  })

  it("does not rejoin for f+1 voters that do not advance, because their reports may be stale", () => {
    const protocol = halted()
    const outputs = [r1, r2, r1, r2].flatMap((voter) => report(protocol, voter, 9))
    expect(outputs).toEqual([])
  })

  it("does not count reports from before its halt towards a rejoin", () => {
    const protocol = replica()
    report(protocol, r1, 9)
    report(protocol, r2, 9)
    readRewritten(protocol)
    expect(tags(readRewritten(protocol))).toEqual(["SendToPeer", "Halt"])
    expect(report(protocol, r1, 10)).toEqual([])
  })

  it("stays halted if the log was recreated, regardless of its peers", () => {
    const protocol = replica()
    expect(tags(attach(protocol, 3, "another log"))).toEqual(["Halt"])
    expect([...report(protocol, r1, 9), ...report(protocol, r2, 9)]).toEqual([])
  })

  it("reports being on probation, for operators who rely on its vote", () => {
    expect(decodePeerReport(reportOf(replica("open"))).onProbation).toBe(true)
    expect(decodePeerReport(reportOf(replica("passed"))).onProbation).toBe(false)
  })

  it("halts permanently the second time, during or after probation", () => {
    for (const probation of ["open", "passed"] as const) {
      const protocol = replica(probation)
      readRewritten(protocol)
      expect(tags(readRewritten(protocol))).toEqual(["SendToPeer", "Halt"])
      expect([...report(protocol, r1, 9), ...report(protocol, r2, 9)]).toEqual([])
    }
  })
})

describe("replicas that executed entries which the log lost", () => {
  it("do not all discard them", () => {
    // f+1 of three replicas have executed and acknowledged entries that the log then loses.
    const old = Array.from({ length: 10 }, (_, i) => entry(i + 1))
    const next = [...old.slice(0, 8), ...[9, 10, 11, 12, 13].map((seq) => entry(seq, `new ${seq}`))]
    const [a, b, c] = [fresh(r0), fresh(r1), fresh(r2)]
    for (const each of [a, b, c]) attach(each, 10)
    show(a, old.slice(0, 9))
    show(b, old)
    show(c, old.slice(0, 7)) // lags behind
    const before = reportOf(b) // delayed in transit
    const heard: Array<ReplicaOutput> = []
    // Two servers show the new log to r0, which halts.
    for (let i = 0; i < 2; i++) {
      attach(a, 12)
      show(a, next.slice(8))
    }
    expect(a.status.halted?.reason).toBe("log-rewritten")
    show(c, next.slice(7))
    heard.push(...deliver(a, r1, before), ...deliver(a, r2, reportOf(c)))
    expect(heard).toEqual([])
    // r1 also detects the change and halts.
    for (let i = 0; i < 2; i++) {
      attach(b, 13)
      show(b, next.slice(9))
    }
    expect(b.status.halted?.reason).toBe("log-rewritten")
    heard.push(...deliver(b, r2, reportOf(c)))
    expect(heard).toEqual([])
  })

  it("halt instead of rejoining on one peer's report under the crash fault model", () => {
    const w = new Cluster(stateMachine({ faults: 1, faultModel: "crash" }))
    w.client.issue("add", "a", 1)
    w.run()
    w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    // r1's server shows a different entry at the same position.
    const last = w.log.entries.at(-1)
    if (last === undefined) throw new Error("the log is empty")
    w.step(r1, { _tag: "Entries", entries: [{ ...last, timeNs: last.timeNs + 1n }] })
    const [from0, from1] = [reportOf(w.replica(r0)), reportOf(w.replica(r1))]
    w.step(r0, { _tag: "Peer", from: r1, bytes: from1 })
    w.step(r1, { _tag: "Peer", from: r0, bytes: from0 })
    expect(w.seen.halts.map(({ does, report: { reason } }) => `${does} ${reason}`)).toEqual([
      "Halt log-forked",
      "Halt log-forked",
    ])
  })
})
