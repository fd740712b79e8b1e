import { SpanStatusCode } from "@opentelemetry/api"
import { NoQuorum } from "lockstep"
import { expect, it } from "vitest"
import { type MetricDefinition, METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"
import { TcpRelay } from "lockstep/develop"
import { HostGroup } from "../groups/hosts.ts"
import { inMemory, isBelow } from "../telemetry/in-memory.ts"
import { Meters } from "../telemetry/meters.ts"
import { values } from "../telemetry/points.ts"
import { Turnstile } from "./turnstile.ts"

const soon = { timeout: 60_000 }
const { exporter, named } = inMemory()

async function total(meters: Meters, metric: MetricDefinition, of = ""): Promise<number> {
  const points = Object.entries(await values(meters, metric)).filter(([name]) => name.endsWith(of))
  return points.map(([, value]) => value).reduce((sum, value) => sum + value)
}

it("a call's trace lists the replicas that were asked and that replied, and only a linearizable query writes back", async () => {
  await using group = await HostGroup.start([Turnstile])
  await using client = await group.connect()
  await group.stop("r2")
  await client.actor(Turnstile, "a").pass()
  for (const name of ["quorum read", "quorum write"]) {
    const round = named(name).findLast((span) => isBelow(span, named("send ask.main.0")[0]))
    expect(round?.attributes).toMatchObject({
      "lockstep.quorum.required": 2,
      "lockstep.quorum.asked": expect.arrayContaining(["r0", "r1"]),
      "lockstep.quorum.answered": ["r0", "r1"],
      "lockstep.quorum.repaired": [],
    })
  }
  expect(named("test/Turnstile/pass")[0]?.attributes["lockstep.quorum.required"]).toBe(2)
  await client.actor(Turnstile, "a").count()
  expect(named("quorum write-back")).toEqual([])
  await client.actor(Turnstile, "a", { reads: "linearizable" }).count()
  expect(named("quorum write-back")).not.toEqual([])

  exporter.reset()
  await using hasty = await group.connect({ limits: { deadlineMs: 3000 } })
  await expect(hasty.actor(Turnstile, "a", { r: 3 }).count()).rejects.toThrow(NoQuorum)
  await expect.poll(() => named("quorum read")[0]?.status.code, soon).toBe(SpanStatusCode.ERROR)
  expect(named("quorum read")[0]?.attributes).toMatchObject({
    "lockstep.quorum.asked": ["r0", "r1", "r2"],
    "lockstep.quorum.answered": ["r0", "r1"],
  })
})

it("metrics show the hints for an unavailable owner, and the time until it has received them", async () => {
  await using meters = new Meters()
  await using group = await HostGroup.start([Turnstile])
  await using client = await group.connect()
  await group.stop("r2")
  for (const key of "abc") await client.actor(Turnstile, key).pass()
  await expect.poll(() => total(meters, METRICS.quorumHints), soon).toBe(3)
  await expect.poll(() => total(meters, METRICS.quorumDiverged), soon).toBeGreaterThan(1)
  await group.start("r2")
  await expect.poll(() => total(meters, METRICS.quorumHints), soon).toBe(0)
  expect(await total(meters, METRICS.quorumRepaired, " hint")).toBe(3)
  expect(await total(meters, METRICS.quorumDiverged)).toBe(0)
  expect(await total(meters, METRICS.quorumConverged)).toBeGreaterThan(1)
})

it("a read that finds a stale owner names it, and counts the repair", async () => {
  await using meters = new Meters()
  await using group = await HostGroup.start([Turnstile])
  await using line = await TcpRelay.start(group.server.url)
  await group.stop("r2")
  await group.start("r2", { servers: line.url })
  await using client = await group.connect()
  const repaired = () =>
    named("quorum read").flatMap(({ attributes }) => attributes["lockstep.quorum.repaired"])
  // A hint or anti-entropy may repair the owner before the read does.
  while (!repaired().includes("r2")) {
    await client.actor(Turnstile, "a", { r: 3 }).count()
    line.cut()
    await client.actor(Turnstile, "a").pass()
    await Promise.all([group.stop("r0"), group.stop("r1")]) // drops their hints
    await group.startAll(["r0", "r1"])
    line.restore()
    await client.actor(Turnstile, "a", { r: 3 }).count()
  }
  expect(await total(meters, METRICS.quorumStale)).toBeGreaterThan(0)
  await expect.poll(() => total(meters, METRICS.quorumRepaired, " read"), soon).toBeGreaterThan(0)
  await group.stopAll()
})
