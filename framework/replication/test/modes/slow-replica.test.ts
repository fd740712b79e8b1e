import { ReplicaId } from "@lockstep/core"
import { encode } from "@lockstep/core/codec"
import { primaryBackup, type PrimaryBackupOptions } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { CausalHistory } from "../../src/modes/multi-master/causal-history.ts"
import { ReplicaSelector } from "../../src/modes/multi-master/replica-selector.ts"
import { PaceMessage, PaceMonitor } from "../../src/replica/pace-monitor.ts"
import { WireFormatByte } from "../../src/wire/formats.ts"
import { value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import { type Fault, Load } from "../harness/load.ts"
import { CLIENT } from "../harness/network.ts"
import { Quorums, Tallies } from "./leaderless/harness.ts"
import { baskets } from "./multi-master/harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]
const FAULTS: ReadonlyArray<Fault> = ["slow-disk", "hung-disk", "starved"]

const executor = ({ seen }: Cluster) => ReplicaId(seen.executions.at(-1)?.split(":")[0] ?? "none")
const verdicts = ({ seen }: Cluster) =>
  seen.events.flatMap(({ event }) => {
    if (event.event === "replica-slow") return `${event.replica} ${event.part}`
    return event.event === "replica-well" ? `${event.replica} well` : []
  })
const partOf = (fault: Fault) => (fault === "starved" ? "process" : "disk")

describe("a multi-master client", () => {
  function atSite() {
    const cluster = baskets()
    for (const name of cluster.names) cluster.network.servers.set(name, name)
    cluster.network.servers.set(CLIENT, R2)
    const load = new Load(cluster, () => cluster.client.issue("add", "k", 1))
    load.run(1000)
    return { cluster, load }
  }

  it.each(FAULTS)("leaves its own site (%s), and only commands that the site has started fail", (fault) => {
    const { cluster, load } = atSite()
    load.faults.set(R2, fault)
    load.run(6000)
    expect(load.run(12_000)).toBe(0)
    expect(verdicts(cluster)).toEqual([`r2 ${partOf(fault)}`])
    expect(load.errors.filter((name) => fault !== "hung-disk" || name !== "OutcomeUnknown")).toEqual([])
    load.faults.clear()
    load.run(2000)
    // Each failed command had started, and no command has run twice.
    expect(value(cluster.call("get", "k"))).toBe(load.calls.length)
  })

  it("does not leave for a replica that it last heard long ago", () => {
    const selector = new ReplicaSelector(baskets().membership.roster)
    const here = { _tag: "Here", run: "1", requestId: 0, server: "", durable: new CausalHistory() } as const
    selector.handleReply(R0, here, 0)
    selector.recordPace(R0, { isSlow: true })
    selector.handleReply(R1, here, 0)
    expect(selector.leaveIfSlow(5000)).toBe("staying")
    selector.handleReply(R2, here, 5000)
    expect([selector.leaveIfSlow(5000), selector.leaveIfSlow(6000)]).toEqual(["draining", "left"])
    expect(selector.place?.replica).toBe(R2)
  })

  it("keeps the order of its calls when it leaves a slow disk", () => {
    const { load } = atSite()
    load.faults.set(R2, "slow-disk")
    load.run(6000)
    expect(load.calls.map(({ call }) => value(call))).toEqual(load.calls.map((_, i) => i + 1))
  })

  it("returns once the site is well, and later after each relapse", () => {
    const { cluster, load } = atSite()
    for (const awayMs of [30_000, 60_000]) {
      load.faults.set(R2, "slow-disk")
      load.run(5000)
      load.faults.clear()
      load.run(awayMs - 5000)
      expect(executor(cluster)).not.toBe(R2)
      load.run(8000)
      expect(executor(cluster)).toBe(R2)
    }
    expect(verdicts(cluster)).toEqual(["r2 disk", "r2 well", "r2 disk", "r2 well"])
  })

  it.each(["slow-disk", "starved"] as const)("finds no replica slow if all are (%s)", (fault) => {
    const { cluster, load } = atSite()
    for (const name of cluster.names) load.faults.set(name, fault)
    load.run(15_000)
    expect(verdicts(cluster)).toEqual([])
  })

  it("uses a slow replica if it reaches no other", () => {
    const { cluster, load } = atSite()
    load.faults.set(R2, "slow-disk")
    load.run(6000)
    cluster.network.connects = (a, b) => ![a, b].includes(CLIENT) || [a, b].includes(R2)
    load.run(3000)
    expect(load.run(3000)).toBeLessThan(1000)
    expect(executor(cluster)).toBe(R2)
    expect(verdicts(cluster)).toEqual(["r2 disk"])
  })
})

describe("a leaderless group", () => {
  function start() {
    const cluster = new Quorums(Tallies)
    const load = new Load(cluster, () => cluster.client.issue("add", "k", "a"))
    load.run(1000)
    return { cluster, load, coordinator: executor(cluster) }
  }

  it.each(FAULTS)("gets another coordinator (%s), and applies each command once", (fault) => {
    const { cluster, load, coordinator } = start()
    load.faults.set(coordinator, fault)
    load.run(6000)
    expect(load.run(6000)).toBe(0)
    expect(executor(cluster)).not.toBe(coordinator)
    expect(verdicts(cluster)).toEqual([`${coordinator} ${partOf(fault)}`])
    expect(load.errors).toEqual([])
    load.faults.clear()
    load.run(2000)
    expect(value(cluster.call("get", "k"))).toBe(load.calls.length)
  })

  it.each(FAULTS)("waits for no slow owner (%s)", (fault) => {
    const { cluster, load, coordinator } = start()
    load.faults.set(cluster.names.find((name) => name !== coordinator) ?? R0, fault)
    load.run(6000)
    expect(load.run(6000)).toBe(0)
    expect(load.errors).toEqual([])
  })
})

describe("a primary-backup group", () => {
  const SYNCHRONOUS = { replication: "synchronous" } as const
  const MODES: ReadonlyArray<PrimaryBackupOptions> = [
    SYNCHRONOUS,
    { replication: "synchronous", inSyncMin: 2 },
    { replication: "semi-synchronous" },
    { replication: "semi-synchronous", acknowledgements: 2, below: "degrade" },
    { replication: "asynchronous" },
  ]
  const cases = MODES.flatMap((options) =>
    (["slow-disk", "starved"] as const).map((fault) => [fault, options] as const),
  )

  function start(options: PrimaryBackupOptions) {
    const cluster = new Cluster(primaryBackup(options))
    cluster.advance(1000)
    const load = new Load(cluster, () => cluster.client.issue("add", "k", 1))
    load.run(1000)
    const primary = cluster.primary ?? R0
    const [backup = R0, other = R0] = cluster.names.filter((name) => name !== primary)
    return { cluster, load, primary, backup, other }
  }

  it.each(cases)(
    "stops waiting for a backup (%s, %o), and has it in sync once it is well",
    (fault, options) => {
      const { cluster, load, backup } = start(options)
      load.faults.set(backup, fault)
      load.run(6000)
      cluster.seen.notices.length = 0
      expect(load.run(35_000)).toBe(0)
      expect(
        cluster.seen.notices.filter(({ notice }) => "joined" in notice && notice.joined.length > 0),
      ).toEqual([])
      load.faults.clear()
      load.run(6000)
      expect(cluster.isWhole).toBe(true)
      expect(load.errors).toEqual([])
      expect(verdicts(cluster)).toEqual([`${backup} ${partOf(fault)}`, `${backup} well`])
    },
  )

  it("says why the backup has left, and admits it again when the other backup fails", () => {
    const { cluster, load, primary, backup, other } = start({ replication: "synchronous", inSyncMin: 2 })
    load.faults.set(backup, "slow-disk")
    load.run(6000)
    expect(cluster.seen.notices.at(-1)?.notice).toMatchObject({ left: [{ replica: backup, reason: "slow" }] })
    cluster.stop(other)
    load.run(3000)
    expect(cluster.term()?.inSync).toEqual([primary, backup])
    expect(load.errors).toEqual([])
  })

  it.each([
    { replication: "synchronous", inSyncMin: 3 },
    { replication: "synchronous", replicas: 2, inSyncMin: 1 },
    { replication: "semi-synchronous", acknowledgements: 2, below: "refuse" },
  ] as const)("keeps a slow backup that it needs (%o)", (options) => {
    const { cluster, load, backup } = start(options)
    load.faults.set(backup, "slow-disk")
    load.run(8000)
    expect(cluster.isWhole).toBe(true)
  })

  it.each(cases)("hands over from a slow primary once (%s, %o), and fails no call", (fault, options) => {
    const { cluster, load, primary } = start(options)
    cluster.seen.terms.length = 0
    load.faults.set(primary, fault)
    load.run(8000)
    expect(load.run(5000)).toBe(0)
    expect(new Set(cluster.seen.terms.map(({ report }) => `${report.cause} ${report.term}`))).toEqual(
      new Set(["hand-over 2"]),
    )
    expect(cluster.seen.events.at(-1)?.event).toMatchObject({ replica: primary, part: partOf(fault) })
    expect(load.errors).toEqual([])
    expect(value(cluster.call("add", "k", 0))).toBe(load.calls.length)
  })

  it("sends bounded reads past a starved backup, and to it again once it is well", () => {
    const { cluster, backup } = start(SYNCHRONOUS)
    cluster.client.reads = { maxStalenessMs: 5000 }
    const load = new Load(cluster, () => cluster.client.issue("get", "k"))
    load.faults.set(backup, "starved")
    load.run(6000)
    expect(load.run(10_000)).toBe(0)
    load.faults.clear()
    load.run(25_000)
    cluster.seen.asked.length = 0
    load.run(1000)
    expect(cluster.seen.asked.filter((name) => name === backup)).toHaveLength(10)
    expect(load.errors).toEqual([])
  })

  it("does not take its own pause for a hung disk", () => {
    const { cluster, primary } = start(SYNCHRONOUS)
    cluster.node(primary).disk.isStuck = true
    cluster.call("add", "k", 1)
    cluster.nowMs += 650
    const executions = cluster.seen.executions.length
    cluster.call("add", "other", 1)
    expect(cluster.seen.executions).toHaveLength(executions + 1)
  })

  it("changes nothing if all disks are slow", () => {
    const { cluster, load } = start(SYNCHRONOUS)
    cluster.seen.notices.length = 0
    for (const name of cluster.names) load.faults.set(name, "slow-disk")
    load.run(15_000)
    expect([...cluster.seen.notices, ...verdicts(cluster)]).toEqual([])
  })

  it.each(MODES)(
    "waits for the election if the primary's disk hangs while the log has no leader (%o)",
    (options) => {
      const { cluster, load, primary } = start(options)
      cluster.log.late = []
      load.faults.set(primary, "hung-disk")
      load.run(700)
      const started = load.calls.length
      load.run(6000)
      cluster.arrive()
      load.run(5000)
      expect(cluster.primary).not.toBe(primary)
      expect(load.errors).not.toContain("NotEnoughReplicas")
      expect(load.calls.slice(started).filter(({ call }) => call.outcome === undefined)).toEqual([])
    },
  )

  it("refuses no call while backups that have stood for election wait for the log", () => {
    const { cluster, load, primary } = start({ replication: "semi-synchronous" })
    cluster.log.late = []
    load.faults.set(primary, "hung-disk")
    load.run(2000)
    load.faults.clear()
    load.run(3000)
    cluster.arrive()
    load.run(4000)
    expect(load.errors).toEqual([])
    expect(value(cluster.call("add", "k", 0))).toBe(load.calls.length)
  })
})

describe("a replica's verdict on itself", () => {
  /** A round has no tick, and a journal write that began before it ends after it. */
  function isSlowAfterRounds({ cpuShare = 0.1, roundMs = 600 }): boolean {
    const pace = new PaceMonitor({ replica: R0, peers: () => [R1], emit: () => undefined })
    const bytes = encode(PaceMessage, { _tag: "Answer", delayMs: 1, isSlow: false })
    for (let write = 1; write < 20; write++) {
      pace.handleOutputs([{ _tag: "Journal", write, from: write, records: [] }])
      const nowMs = roundMs * write
      pace.handleInput({ _tag: "Tick", cpuMs: cpuShare * nowMs }, nowMs)
      pace.handleInput({ _tag: "Journaled", write }, nowMs)
      pace.handleInput({ _tag: "Peer", from: R1, bytes }, nowMs)
    }
    return pace.isSlow
  }

  it("tells a starved process from a busy one", () => {
    expect(isSlowAfterRounds({ cpuShare: 0.1 })).toBe(true)
    expect(isSlowAfterRounds({ cpuShare: 0.9 })).toBe(false)
  })

  it("counts its peers' answers from before a long pause", () => {
    expect(isSlowAfterRounds({ roundMs: 3500 })).toBe(true)
  })

  it("costs a healthy group no message", () => {
    const cluster = baskets()
    new Load(cluster, () => cluster.client.issue("add", "k", 1)).run(5000)
    expect(cluster.seen.peerMessages.filter(({ bytes }) => bytes[0] === WireFormatByte.Pace)).toEqual([])
  })
})

it("a slow peer that has forgotten its verdict stays slow until its delay is short", () => {
  const monitor = new PaceMonitor({ replica: R0, peers: () => [R1], emit: () => undefined })
  const hear = (pace: { delayMs: number; isSlow: boolean }): boolean => {
    monitor.handleInput(
      { _tag: "Peer", from: R1, bytes: encode(PaceMessage, { _tag: "Question", ...pace }) },
      0,
    )
    return monitor.isPeerSlow(R1)
  }
  expect(hear({ delayMs: 400, isSlow: false })).toBe(false)
  expect(hear({ delayMs: 400, isSlow: true })).toBe(true)
  expect(hear({ delayMs: 400, isSlow: false })).toBe(true)
  expect(hear({ delayMs: 5, isSlow: false })).toBe(false)
})
