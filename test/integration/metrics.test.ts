import { ActorError, primaryBackup, stateMachine } from "lockstep"
import { AggregationTemporality } from "@opentelemetry/sdk-metrics"
import { describe, expect, it } from "vitest"
import { METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"
import { measured } from "../telemetry/measured.ts"
import type { Meters } from "../telemetry/meters.ts"
import { values } from "../telemetry/points.ts"

const soon = { timeout: 60_000 }
const names = async (meters: Meters) => new Set((await meters.collect()).map(({ name }) => name))
const all = Object.values(METRICS)
const { voteDuration, appendDuration, margin, peerLag, peerMissing, peerRepaired, peerRetained } = METRICS
const ofQuorums = all.filter(({ name }) => name.startsWith("lockstep.quorum."))
/** Metrics that do not apply to primary-backup, which has no votes and no concurrent writers, or that need a rate limit, messaging or backups. */
const ofOthers: ReadonlySet<string> = new Set(
  [
    voteDuration,
    appendDuration,
    margin,
    peerLag,
    peerMissing,
    peerRepaired,
    peerRetained,
    METRICS.throttled,
    METRICS.backupAge,
    METRICS.slowDelay,
    METRICS.backupInterval,
    ...ofQuorums,
    ...all.filter(({ name }) => name.startsWith("lockstep.messaging.")),
  ].map(({ name }) => name),
)

describe("state machine metrics", () => {
  it("report call durations, votes and the state of each replica", async () => {
    await using run = await measured(stateMachine({ faults: 1, faultModel: "byzantine" }))
    for (let i = 0; i < 3; i++) await run.wallet.deposit(5n)
    await expect(run.wallet.withdraw(100n)).rejects.toThrow(ActorError)
    await expect.poll(() => run.client.counts.matched, soon).toBe(15)
    const { meters } = run
    expect(await values(meters, METRICS.callDuration)).toEqual({
      "lockstep conformance/Wallet/deposit ": 3,
      "lockstep conformance/Wallet/withdraw Overdrawn": 1,
    })
    expect(await values(meters, METRICS.commands)).toEqual({ "": 4 })
    expect(await values(meters, METRICS.batches)).toEqual({ "": 4 })
    expect(await values(meters, METRICS.votesMatched)).toEqual({ r0: 5, r1: 5, r2: 5 })
    expect(await values(meters, METRICS.votesDissented)).toEqual({ r0: 0, r1: 0, r2: 0 })
    expect(await values(meters, METRICS.executed)).toEqual({ r0: 4, r1: 4, r2: 4 })
    expect(await values(meters, METRICS.actors)).toEqual({ r0: 1, r1: 1, r2: 1 })
    expect(await values(meters, METRICS.sessions)).toEqual({ r0: 1, r1: 1, r2: 1 })
    const [{ applied } = { applied: 0 }] = run.group.hosts[0]?.status ?? []
    expect(await values(meters, METRICS.applied)).toEqual({ r0: applied, r1: applied, r2: applied })
    expect(await values(meters, METRICS.state)).toMatchObject({ "r0 following": 1, "r0 halted": 0 })
    for (const gauge of [METRICS.stuck, METRICS.quarantinedMethods])
      expect(await values(meters, gauge)).toEqual({ r0: 0, r1: 0, r2: 0 })
    expect(await values(meters, METRICS.role)).toMatchObject({ "r1 voter": 1, "r1 standby": 0 })
    expect(await values(meters, METRICS.events)).toMatchObject({ "r2 caught-up": 1, "r2 rejoining": 0 })
  })
})

describe("primary-backup metrics", () => {
  it("report the primary and the lag of its backups", async () => {
    await using run = await measured(
      primaryBackup({ replication: "synchronous" }),
      AggregationTemporality.CUMULATIVE,
      1,
    )
    const { meters } = run
    for (let i = 0; i < 3; i++) await run.wallet.deposit(5n)
    const [primary = "", ...others] = run.group.hosts
      .filter(({ status }) => status[0]?.term?.isPrimary === true)
      .map(({ replica }) => replica)
    expect(others).toEqual([])
    expect(await values(meters, METRICS.termIsPrimary)).toMatchObject({ [primary]: 1 })
    const backups = run.group.names.filter((name) => name !== primary)
    await expect
      .poll(() => values(meters, METRICS.termLag), soon)
      .toEqual(Object.fromEntries(backups.map((backup) => [`${primary} ${backup}`, 0])))
    expect((await values(meters, METRICS.termInSync))[primary]).toBe(run.group.names.length)
    expect((await values(meters, METRICS.termLossWindow))[primary]).toBe(0)
    expect((await values(meters, METRICS.termDegraded))[primary]).toBe(0)
    await expect
      .poll(() => names(meters), soon)
      .toEqual(new Set(all.map(({ name }) => name).filter((name) => !ofOthers.has(name))))
    expect((await values(meters, METRICS.termMargin))[primary]).toBe(1)
    const { [primary]: before = 0 } = await values(meters, METRICS.termNumber)
    await run.group.stop(primary)
    await run.wallet.deposit(1n)
    const after = await values(meters, METRICS.termNumber)
    expect(Math.max(...backups.map((backup) => after[backup] ?? 0))).toBe(before + 1)
    const margins = async () => Object.entries(await values(meters, METRICS.termMargin))
    await expect
      .poll(async () => (await margins()).filter(([of]) => of !== primary).map(([, n]) => n), soon)
      .toEqual([0])
  })
})
