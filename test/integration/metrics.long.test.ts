import { type ActorClass, ActorError, Command, Replicated, stateMachine } from "lockstep"
import { AggregationTemporality } from "@opentelemetry/sdk-metrics"
import { describe, expect, it } from "vitest"
import { METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"
import { HostGroup } from "../groups/hosts.ts"
import { ProcessGroup } from "../groups/processes.ts"
import { measured } from "../telemetry/measured.ts"
import { Meters } from "../telemetry/meters.ts"
import { numberOf, pointOf, sumOf, values } from "../telemetry/points.ts"
import { Receiver } from "../telemetry/receiver.ts"
import { Ledger } from "./ledger.ts"
import { ledgers } from "./load.ts"

const voted = stateMachine({ faults: 1, faultModel: "byzantine" })
const soon = { timeout: 60_000 }

const names = async (meters: Meters) => new Set((await meters.collect()).map(({ name }) => name))
/** The metrics of groups without rate limits and scheduled backups. */
const all = Object.values(METRICS).filter(
  (metric) => metric !== METRICS.throttled && !metric.name.startsWith("lockstep.backup."),
)

describe("state machine metrics", () => {
  it("measure a call's duration in seconds, from the event loop turn of the call", async () => {
    await using run = await measured(voted)
    const startMs = performance.now()
    await run.wallet.deposit(1n)
    const tookMs = performance.now() - startMs
    const point = await pointOf(run.meters, METRICS.callDuration)
    expect(point && numberOf(point)).toBe(1)
    expect(sumOf(point)).toBeGreaterThan(0)
    expect(sumOf(point)).toBeLessThanOrEqual(tookMs / 1000)
  })

  it("measure the vote and the log's acknowledgement once per batch", async () => {
    await using run = await measured(voted)
    const startMs = performance.now()
    await Promise.all(Array.from({ length: 100 }, () => run.wallet.deposit(1n)))
    await run.wallet.deposit(1n)
    const tookMs = performance.now() - startMs
    expect(run.client.counts.batches).toBe(2)
    expect(await values(run.meters, METRICS.voteDuration)).toEqual({ "": 2 })
    await expect.poll(() => values(run.meters, METRICS.appendDuration), soon).toEqual({ "": 2 })
    for (const metric of [METRICS.voteDuration, METRICS.appendDuration]) {
      const sum = sumOf(await pointOf(run.meters, metric))
      expect(sum).toBeGreaterThan(0)
      expect(sum).toBeLessThanOrEqual(tookMs / 1000)
    }
  })

  it("report the number of waiting commands and of unsent batches", async () => {
    await using run = await measured(voted)
    await using client = await run.group.connect({ limits: { windowMax: 1 } })
    const wallet = client.actor(run.actor, "w")
    await wallet.deposit(1n)
    expect(await values(run.meters, METRICS.waiting)).toEqual({ "": 0 })
    await run.group.stopAll()
    const calls = Array.from({ length: 5 }, () => wallet.deposit(1n))
    await expect.poll(() => client.counts.batches).toBe(2)
    calls.push(wallet.deposit(1n), wallet.deposit(1n))
    // Calls are submitted at the end of their event loop turn.
    await expect.poll(() => values(run.meters, METRICS.waiting)).toEqual({ "": 7 })
    expect(await values(run.meters, METRICS.unsent)).toEqual({ "": 1 })
    await run.group.startAll()
    await Promise.all(calls)
    expect(await values(run.meters, METRICS.waiting)).toEqual({ "": 0 })
    expect(await values(run.meters, METRICS.unsent)).toEqual({ "": 0 })
  })

  it("report a lower fault margin once a replica's vote is a second overdue", async () => {
    await using run = await measured(voted)
    expect(await values(run.meters, METRICS.margin)).toEqual({})
    const margin = async () => {
      await run.wallet.deposit(1n)
      return (await values(run.meters, METRICS.margin))[""]
    }
    expect(await margin()).toBe(1)
    await run.group.stop("r1")
    await expect.poll(margin, { ...soon, interval: 200 }).toBe(0)
    await run.group.start("r1")
    await expect.poll(margin, soon).toBe(1)
  })

  it("match the documented names and attributes, and contain no actor key", async () => {
    await using run = await measured(voted, AggregationTemporality.CUMULATIVE, 1)
    await run.wallet.deposit(1n)
    const points = await run.meters.collect()
    // Metrics of the other modes, and of slow machines.
    const ofOthers = (name: string): boolean => /^lockstep\.(reign|peer|quorum|messaging|slow)\./.test(name)
    await expect
      .poll(() => names(run.meters), soon)
      .toEqual(new Set(all.map(({ name }) => name).filter((name) => !ofOthers(name))))
    const allowed = new Map<string, ReadonlyArray<string>>(
      all.map(({ name, attributes }) => [name, attributes]),
    )
    expect(
      points.flatMap(({ name, attributes }) =>
        Object.keys(attributes).filter((attribute) => allowed.get(name)?.includes(attribute) !== true),
      ),
    ).toEqual([])
    expect(JSON.stringify(points)).not.toContain("the key of an actor")
  })

  it("stop for a closed client and for a drained host", async () => {
    // Delta temporality, or the SDK repeats the last observation (open-telemetry/opentelemetry-js#2997). No
    // disks, or a stopping replica takes a last checkpoint and measures it.
    await using run = await measured(voted, AggregationTemporality.DELTA, 1000, false)
    await run.wallet.deposit(1n)
    expect(Object.keys(await values(run.meters, METRICS.applied))).toEqual(["r0", "r1", "r2"])
    await run.group.stop("r1")
    expect(Object.keys(await values(run.meters, METRICS.applied))).toEqual(["r0", "r2"])
    await run.client.close()
    expect(await values(run.meters, METRICS.commands)).toEqual({})
    await run.group.stopAll()
    expect(await run.meters.collect()).toEqual([])
  })

  it("sum all clients of a process, including closed ones", async () => {
    await using run = await measured(voted)
    await run.wallet.deposit(1n)
    const other = await run.group.connect()
    await other.actor(run.actor, "w").deposit(1n)
    await other.actor(run.actor, "w").deposit(1n)
    expect(await values(run.meters, METRICS.commands)).toEqual({ "": 3 })
    await other.close()
    expect(await values(run.meters, METRICS.commands)).toEqual({ "": 3 })
    await run.wallet.deposit(1n)
    expect(await values(run.meters, METRICS.commands)).toEqual({ "": 4 })
  })

  it("record the error type of a call that gets no reply", async () => {
    await using run = await measured(voted)
    await using hasty = await run.group.connect({ limits: { deadlineMs: 2000 } })
    const wallet = hasty.actor(run.actor, "w")
    await wallet.deposit(1n)
    await run.group.stopAll()
    await expect(wallet.deposit(1n)).rejects.toThrow()
    const failed = (await run.meters.collect()).find(
      ({ attributes }) => attributes["error.type"] === "NoQuorum",
    )
    expect(sumOf(failed)).toBeGreaterThanOrEqual(2)
  })

  it("limit the number of distinct error codes, which actors can generate freely", async () => {
    await using meters = new Meters()
    await using group = await HostGroup.start([counting(1)])
    await using client = await group.connect()
    const counter = client.actor(counting(1), "c")
    await Promise.allSettled(Array.from({ length: 70 }, (_, i) => counter.refuse(`Code${i}`)))
    const refused = "lockstep metrics/Counting/refuse"
    const calls = await values(meters, METRICS.callDuration)
    expect(Object.keys(calls)).toHaveLength(65)
    expect(calls).toMatchObject({ [`${refused} Code63`]: 1, [`${refused} _OTHER`]: 6 })
  })

  it("identify a faulty replica, its rejoin and its halt", async () => {
    await using meters = new Meters()
    await using group = await HostGroup.start([counting(1)], {
      create: { checkpointEveryBatches: 4 },
      hosting: (replica) => ({
        actors: [replica === "r1" ? counting(2) : counting(1)],
        determinism: "guarded",
      }),
    })
    await using client = await group.connect()
    const counter = client.actor(counting(1), "c")
    const rejoins = async () => {
      await counter.add()
      return (await values(meters, METRICS.rejoins))["r1 state-diverged"]
    }
    await expect.poll(rejoins, soon).toBe(1)
    const { r0, r1 = 0, r2 } = await values(meters, METRICS.votesDissented)
    expect([r0, r1 > 0, r2]).toEqual([0, true, 0])
    expect(await values(meters, METRICS.margin)).toEqual({ "": 0 })
    expect(await values(meters, METRICS.events)).toMatchObject({ "r1 rejoining": 1, "r0 rejoining": 0 })
    // r1 may have fetched a checkpoint, so it needs further calls to diverge again and halt.
    await expect
      .poll(() => counter.add().then(() => values(meters, METRICS.state)), soon)
      .toMatchObject({ "r0 following": 1, "r1 following": 0, "r1 halted": 1 })
  })
})

describe("replica processes", () => {
  it("export their metrics under their own names, without having to export spans", async () => {
    await using receiver = await Receiver.start()
    const telemetry = {
      OTEL_EXPORTER_OTLP_METRICS_ENDPOINT: `${receiver.url}/v1/metrics`,
      OTEL_EXPORTER_OTLP_PROTOCOL: "http/json",
      OTEL_METRIC_EXPORT_INTERVAL: "100",
      OTEL_METRIC_EXPORT_TIMEOUT: "100",
      OTEL_TRACES_EXPORTER: "none",
      OTEL_LOGS_EXPORTER: "none",
    }
    await using group = await ProcessGroup.start({ ...ledgers(), env: telemetry })
    await using client = await group.connect()
    await client.actor(Ledger, "key").record("entry")
    // These replicas have no disk, so they write no checkpoints.
    const replicaHosts = all
      .map(({ name }) => name)
      .filter((name) => /^(rpc\.server|lockstep\.replica)\./.test(name))
      .filter((name) => !/checkpoint\.(duration|written|size|age)$/.test(name))
    // Log metrics arrive later, and only from replicas that have polled the servers by then.
    const told = (replica: string) =>
      new Set([...(receiver.metrics.get(replica) ?? [])].filter((name) => !name.startsWith("lockstep.log.")))
    for (const replica of ["r0", "r1", "r2"])
      await expect.poll(() => told(replica), soon).toEqual(new Set(replicaHosts))
    expect([receiver.spans, receiver.refused]).toEqual([[], []])
  })
})

interface Counting {
  add(): number
  /** Throws an ActorError with this code. */
  refuse(code: string): void
}

/** Replicas with different steps return different results. */
function counting(step: number): ActorClass<Counting> {
  @Replicated({ name: "metrics/Counting", version: 1, mode: voted })
  class Counter implements Counting {
    count = 0

    @Command()
    add(): number {
      this.count += step
      return this.count
    }

    @Command()
    refuse(code: string): void {
      throw new ActorError(code)
    }
  }
  return Counter
}
