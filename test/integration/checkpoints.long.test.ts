import type { ReplicaProcess } from "lockstep/replica"
import { openConnection } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import { stateMachine } from "lockstep"
import { truncateLogs } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { canFillDisks, emptyDisk, fillDisk } from "../chaos/replica-store.ts"
import { ProcessGroup } from "../groups/processes.ts"
import { Ledger } from "./ledger.ts"
import { expectEqual, ledgers, Load } from "./load.ts"

const soon = { timeout: 60_000 }
const settings = { createCheckpointEveryBatches: 50 }

describe("a replica with checkpoints", () => {
  it("fetches a peer's checkpoint if the log was truncated past its position", async () => {
    const own = { createCheckpointEveryBatches: 20, truncateMarginEntries: 20 }
    await using group = await ProcessGroup.start({ ...ledgers(), disks: true, settings: own })
    await using client = await group.connect()
    const load = new Load(client)
    await load.progress(100)
    await group.ruin("r2")
    await load.progress(800)
    const victim = group.replica("r2")
    await victim.start()
    await load.progress(100)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
    const installed = victim.log.findLast(({ event }) => event === "installed")
    expect(installed?.["actors"]).toBeGreaterThanOrEqual(3)
    await using nats = await openConnection({ servers: group.server.url, name: "test" })
    const { streams } = await jetstreamManager(nats.nats)
    const { state } = await streams.info("LOG_main_0")
    expect(state.first_seq).toBeGreaterThan(1)
    expect(state.messages).toBeLessThan(state.last_seq / 2)
    expect(client.counts.dissents.size).toBe(0)
  })

  it("restores its last checkpoint after a kill, and replays only later entries", async () => {
    const often = { createCheckpointEveryBatches: 20 }
    await using group = await ProcessGroup.start({ ...ledgers(), disks: true, settings: often })
    await using client = await group.connect()
    const load = new Load(client)
    await load.progress(500)
    const victim = group.replica("r1")
    await expect.poll(async () => (await victim.status())[0]?.durable, soon).toBeGreaterThan(50)
    await victim.kill()
    await load.progress(100)
    await victim.start()
    await load.progress(100)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
    const restored = victim.log.findLast(({ event }) => event === "restored")
    expect(restored?.["seq"]).toBeGreaterThan(50)
    const [[mine], [others]] = await Promise.all([victim.status(), group.replica("r0").status()])
    expect(mine?.executed).toBeLessThan((others?.executed ?? 0) - 50)
    expect(client.counts.dissents.size).toBe(0)
  })

  it("loses nothing if it is killed while taking or writing a large checkpoint", async () => {
    const often = { createCheckpointEveryBatches: 40 }
    await using group = await ProcessGroup.start({ ...ledgers(), disks: true, settings: often })
    await using client = await group.connect()
    const load = new Load(client)
    const many = Array.from({ length: 5000 }, (_, i) => client.actor(Ledger, `many-${i}`))
    const victim = group.replica("r1")
    const rounds = ["first", "second", "third"]
    for (const [i, round] of rounds.entries()) {
      expect(new Set(await Promise.all(many.map((ledger) => ledger.record(round))))).toEqual(new Set([i]))
      // The next checkpoint is due within this many batches, and takes a few tenths of a second.
      await load.progress(150)
      await victim.kill()
      await victim.start()
    }
    // The replica may have been killed before any checkpoint reached its disk.
    const isRestored = () => victim.log.some(({ event }) => event === "restored")
    for (let again = 0; again < 10 && !isRestored(); again++) {
      await load.progress(500)
      await victim.kill()
      await victim.start()
    }
    expect(isRestored()).toBe(true)
    await load.progress(400)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
    // Every replica attests its checkpoints, so a wrong state would cause one of these events.
    const wrong = group.replicas.flatMap(({ log }) => log.filter(({ event }) => WRONG.has(event)))
    expect(wrong).toEqual([])
    const kept = await Promise.all(many.filter((_, i) => i % 100 === 0).map((ledger) => ledger.entries(0)))
    expect(kept).toEqual(kept.map(() => rounds))
    await expect.poll(async () => (await victim.status())[0]?.durable, soon).toBeGreaterThan(0)
    expect(client.counts.dissents.size).toBe(0)
  })

  it.runIf(
    canFillDisks, // needs prlimit from util-linux
  )("keeps running while its disk is full, and writes checkpoints again afterwards", async () => {
    await using group = await ProcessGroup.start({ ...ledgers(), disks: true, settings })
    await using client = await group.connect()
    const load = new Load(client)
    await load.progress(300)
    const victim = group.replica("r1")
    const failures = () => victim.log.filter(({ event }) => event === "checkpoint-failed")
    fillDisk(victim.pid)
    await expect.poll(() => failures().length, soon).toBeGreaterThan(0)
    expect(failures().map(({ error }) => error)).toEqual(failures().map(() => "disk I/O error"))
    await load.progress(300)
    const applied = (await victim.status())[0]?.applied ?? 0
    emptyDisk(victim.pid)
    await load.progress(600)
    const failed = failures().length
    await load.progress(300)
    expect(failures().length).toBe(failed)
    await load.stopAndCheck()
    await victim.kill()
    await victim.start()
    await expectEqual(group.replicas)
    expect(victim.log.findLast(({ event }) => event === "restored")?.["seq"]).toBeGreaterThan(applied)
    expect(client.counts.dissents.size).toBe(0)
  })

  it("halts if it diverges a second time, which indicates a bug in its build", async () => {
    await using group = await ProcessGroup.start({ ...ledgers({ r1: "state" }), settings })
    await using client = await group.connect()
    const load = new Load(client)
    const reason = () => group.replica("r1").log.find(({ event }) => event === "halted")?.["reason"]
    await expect.poll(reason, soon).toBe("state-diverged")
    await load.progress(200)
    await load.stopAndCheck()
    // A replica may be ready for a moment before it has compared its checkpoints.
    await expect
      .poll(
        () =>
          group
            .replica("r1")
            .start()
            .then(() => "ready", String),
        soon,
      )
      .toMatch(/r1 halted before it was ready: .*diverged/)
  })
})

describe("truncateLogs", () => {
  it("keeps the entries that the attestations require, so replicas continue and recover", async () => {
    await using group = await ProcessGroup.start({ ...ledgers(), disks: true, settings })
    const servers = group.server.url
    const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
    const [early] = await truncateLogs({ servers, mode, marginEntries: 10 })
    expect(early?.firstSeq).toBe(1)
    await using client = await group.connect()
    const load = new Load(client)
    await load.progress(2000)
    await group.ruin("r2")
    const [truncated] = await truncateLogs({ servers, mode, marginEntries: 10 })
    expect(truncated?.firstSeq).toBeGreaterThan(100)
    await using nats = await openConnection({ servers, name: "test" })
    const { streams } = await jetstreamManager(nats.nats)
    expect((await streams.info("LOG_main_0")).state.first_seq).toBe(truncated?.firstSeq)
    await group.replica("r2").start()
    await load.progress(300)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
    expect(installs(group.replica("r2"))).toBe(1)
  })
})

describe("replicas with erasure-coded checkpoints", () => {
  it("rebuild their state from their peers, after one restarts and after all do", async () => {
    await using group = await ProcessGroup.start({
      ...ledgers(),
      disks: true,
      settings: { ...settings, truncateMarginEntries: 20 },
      env: { CHECKPOINTS: "shards" },
    })
    await using client = await group.connect()
    const load = new Load(client)
    await load.progress(3000)
    const victim = group.replica("r2")
    await victim.kill()
    await load.progress(300)
    await victim.start()
    await load.progress(300)
    await expect.poll(() => installs(victim), soon).toBe(1)
    await Promise.all(group.replicas.map((replica) => replica.kill()))
    await Promise.all(group.replicas.map((replica) => replica.start()))
    await load.progress(300)
    await load.stopAndCheck()
    await expectEqual(group.replicas)
    expect(group.replicas.map(installs)).toEqual([1, 1, 2])
    expect(client.counts.dissents.size).toBe(0)
  })
})

function installs(replica: ReplicaProcess): number {
  return replica.log.filter(({ event }) => event === "installed").length
}

/** Events that report a diverged state or a damaged disk. */
const WRONG: ReadonlySet<string> = new Set(["rejoining", "halted", "failed", "checkpoint-damaged"])
