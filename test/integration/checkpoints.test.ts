import { existsSync } from "node:fs"
import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { ledgers, Load } from "./load.ts"

const soon = { timeout: 60_000 }

describe("a replica with checkpoints", () => {
  it("recovers from a one-time memory corruption by rejoining, and votes again after probation", async () => {
    const settings = { createCheckpointEveryBatches: 20 }
    await using group = await ProcessGroup.start({ ...ledgers({ r1: "flip" }), disks: true, settings })
    await using client = await group.connect()
    const load = new Load(client)
    const victim = group.replica("r1")
    await expect.poll(() => victim.log.some(({ event }) => event === "rejoining"), soon).toBe(true)
    await expect.poll(async () => (await victim.status())[0]?.onProbation, soon).toBe(false)
    const before = client.counts.dissents.get(ReplicaId("r1")) ?? 0
    const matched = client.counts.matched
    await load.progress(300)
    await load.stopAndCheck()
    expect(client.counts.dissents.get(ReplicaId("r1")) ?? 0).toBe(before)
    expect(client.counts.matched).toBeGreaterThan(matched)
    expect(victim.log.some(({ event }) => event === "halted")).toBe(false)
    const evidence = victim.log.find(({ event }) => event === "rejoining")?.["evidence"]
    expect(existsSync(String(evidence))).toBe(true)
  })
})
