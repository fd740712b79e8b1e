import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { primaryBackup, stateMachine } from "lockstep"
import { handOver } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"
import {
  TIMED_COMMANDS_PER_SECOND_MAX,
  ReplicaTimings,
} from "../../framework/runtime/src/telemetry/metrics/replica-timings.ts"
import { walletIn } from "../conformance/wallet.ts"
import { HostGroup } from "../groups/hosts.ts"
import { Meters } from "../telemetry/meters.ts"
import { pointOf, sumOf, values } from "../telemetry/points.ts"
import { ProxiedGroup } from "./proxied-group.ts"
import { Tab } from "./tab.ts"

const actor = walletIn(stateMachine({ faults: 1, faultModel: "byzantine" }))
const soon = { timeout: 60_000 }
const replicas = ["r0", "r1", "r2"]

async function setUp(checkpointEveryBatches: number, disks = true) {
  const stack = new AsyncDisposableStack()
  const meters = stack.use(new Meters())
  const group = stack.use(await HostGroup.start([actor], { disks, create: { checkpointEveryBatches } }))
  const client = stack.use(await group.connect())
  const wallet = client.actor(actor, "w")
  return { meters, group, wallet, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

describe("the server-side call duration", () => {
  const deposit = "lockstep conformance/Wallet/deposit"
  const each = (value: number, label: string): Readonly<Record<string, number>> =>
    Object.fromEntries(replicas.map((replica) => [label.replace("?", replica), value]))

  it("is recorded by each replica for each command, with its error type", async () => {
    await using run = await setUp(100)
    const startMs = performance.now()
    await Promise.all(Array.from({ length: 50 }, () => run.wallet.deposit(1n)))
    await expect(run.wallet.withdraw(100n)).rejects.toThrow("Overdrawn")
    await expect
      .poll(() => values(run.meters, METRICS.serverDuration), soon)
      .toEqual({
        ...each(50, `${deposit} ? `),
        ...each(1, "lockstep conformance/Wallet/withdraw ? Overdrawn"),
      })
    const sum = sumOf(await pointOf(run.meters, METRICS.serverDuration))
    expect(sum).toBeGreaterThan(0)
    expect(sum).toBeLessThan((performance.now() - startMs) / 1000)
  })

  it("is not recorded again when a replica replays the log", async () => {
    await using run = await setUp(100)
    for (let i = 0; i < 3; i++) await run.wallet.deposit(1n)
    const durations = () => values(run.meters, METRICS.serverDuration)
    await expect.poll(durations, soon).toEqual(each(3, `${deposit} ? `))
    await run.group.stop("r1")
    await run.group.startAll(["r1"])
    await run.wallet.deposit(1n)
    await expect.poll(durations, soon).toEqual(each(4, `${deposit} ? `))
  })

  it("is recorded for a limited number of commands per second", async () => {
    await using _ = new Meters()
    const place = { group: GroupName("g"), partition: Partition(0), replica: ReplicaId("r0") }
    const times = ReplicaTimings.of(place)
    times?.refillBudget(0)
    const measured = () =>
      Array.from({ length: 2 * TIMED_COMMANDS_PER_SECOND_MAX }, () => times?.start()).filter(Boolean).length
    expect(measured()).toBe(TIMED_COMMANDS_PER_SECOND_MAX)
    times?.refillBudget(999)
    expect(measured()).toBe(0)
    times?.refillBudget(1000)
    expect(measured()).toBe(TIMED_COMMANDS_PER_SECOND_MAX)
  })
})

describe("applying the log", () => {
  it("is measured for new entries, with its duration and lag", async () => {
    await using run = await setUp(100)
    const startMs = performance.now()
    await run.wallet.deposit(1n)
    const counts = async () => Object.values(await values(run.meters, METRICS.applyDuration))
    await expect.poll(counts, soon).toHaveLength(3)
    const before = await counts()
    for (let i = 0; i < 5; i++) await run.wallet.deposit(1n)
    await expect
      .poll(async () => (await counts()).every((count, i) => count > (before[i] ?? 0)), soon)
      .toBe(true)
    for (const metric of [METRICS.applyDuration, METRICS.applyLag]) {
      const sum = sumOf(await pointOf(run.meters, metric))
      expect(sum).toBeGreaterThan(0)
      // Six calls, each of which passes through the log once.
      expect(sum).toBeLessThan((6 * (performance.now() - startMs)) / 1000)
    }
    expect(await values(run.meters, METRICS.applyLag)).toEqual(
      await values(run.meters, METRICS.applyDuration),
    )
  })

  it("does not count as lag during a replay", async () => {
    await using run = await setUp(100, false)
    await run.wallet.deposit(1n)
    await expect.poll(() => run.group.hosts.map(({ status }) => status[0]?.executed), soon).toEqual([1, 1, 1])
    const { r1: before = 0 } = await values(run.meters, METRICS.applyLag)
    expect(before).toBeGreaterThan(0)
    await run.group.stop("r1")
    await run.group.start("r1")
    await expect.poll(() => values(run.meters, METRICS.state), soon).toMatchObject({ "r1 following": 1 })
    expect(await values(run.meters, METRICS.applyLag)).toMatchObject({ r1: before })
    expect(await values(run.meters, METRICS.pending)).toEqual({ r0: 0, r1: 0, r2: 0 })
  })
})

describe("checkpoints", () => {
  it("are measured once on disk: duration, size and age", async () => {
    await using run = await setUp(2)
    const of = async (metric: Parameters<typeof values>[1]) => (await values(run.meters, metric))["r0"]
    // The first checkpoint is taken once all replicas have announced their build.
    await expect.poll(() => of(METRICS.checkpointDuration), soon).toBeGreaterThan(0)
    const taken = (await of(METRICS.checkpointDuration)) ?? 0
    const written = (await of(METRICS.checkpointWritten)) ?? 0
    const sizeBefore = (await of(METRICS.checkpointSize)) ?? 0
    expect(sizeBefore).toBeGreaterThan(0)
    const before = (await of(METRICS.checkpointAge)) ?? 0
    const startMs = performance.now()
    await run.wallet.keep(new Uint8Array(10_000))
    await run.wallet.deposit(1n)
    await expect.poll(() => of(METRICS.checkpointDuration), soon).toBeGreaterThan(taken)
    const age = (await of(METRICS.checkpointAge)) ?? Number.NaN
    expect(before).toBeGreaterThan(0)
    expect(age).toBeLessThan((performance.now() - startMs) / 1000)
    expect(sumOf(await pointOf(run.meters, METRICS.checkpointDuration))).toBeGreaterThan(0)
    expect(await of(METRICS.checkpointWritten)).toBeGreaterThan(written + 10_000)
    expect(await of(METRICS.checkpointSize)).toBeGreaterThan(sizeBefore + 10_000)
  })
})

describe("a primary's fault margin", () => {
  it("drops with each lost backup, and is negative while writes are rejected", async () => {
    const semi = primaryBackup({ replication: "semi-synchronous", acknowledgements: 1 })
    await using meters = new Meters()
    await using group = await HostGroup.start([walletIn(semi)])
    await using client = await group.connect()
    await client.actor(walletIn(semi), "w").deposit(1n)
    const primary = await group.inSync()
    const margin = async () => (await values(meters, METRICS.termMargin))[primary]
    await expect.poll(margin, soon).toBe(1)
    const [first = "", second = ""] = replicas.filter((replica) => replica !== primary)
    await group.stop(first)
    await expect.poll(margin, soon).toBe(0)
    await group.stop(second)
    await expect.poll(margin, soon).toBe(-1)
    await group.start(first)
    await expect.poll(margin, soon).toBe(0)
  })
})

describe("a failover", () => {
  it("is counted by each replica that saw it, unlike a hand-over", async () => {
    await using meters = new Meters()
    await using proxied = await ProxiedGroup.start(Tab)
    const { group } = proxied
    await using client = await group.connect()
    await client.actor(Tab, "t").add(1)
    const failovers = () => values(meters, METRICS.termFailovers)
    await handOver({ servers: group.server.url, to: "r1" })
    await handOver({ servers: group.server.url, to: "r0" })
    expect(await failovers()).toEqual({ r0: 0, r1: 0, r2: 0 })
    proxied.cut("r0")
    await expect.poll(failovers, soon).toMatchObject({ r1: 1, r2: 1 })
  })
})
