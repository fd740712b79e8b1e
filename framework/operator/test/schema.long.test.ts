import { GroupName, Partition } from "@lockstep/core"
import { openConnection, appendSchemaUpgrade } from "@lockstep/nats"
import { SchemaConflict, UpgradeRefused, UpgradeUnfinished } from "lockstep/admin"
import { describe, expect, it, vi } from "vitest"
import { Clerk, Tally, TallyOfTenths, upgrades } from "./upgrades.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const { servers, start, stop, upgrade, add } = upgrades()

describe("an upgrade", () => {
  it("is rejected without blocking calls if it omits a class with data, or no replica is running", async () => {
    await start([Tally, Clerk])
    expect(await add(Tally)).toEqual(["1"])
    await expect(upgrade([Clerk])).rejects.toThrow(/removes the class test\/Tally, .* still has 6 actors/)
    await stop()
    await expect(upgrade([TallyOfTenths, Clerk])).rejects.toThrow(/no replica responded/)
    expect(await upgrade([Tally, Clerk]).catch((cause: unknown) => cause)).toBeInstanceOf(UpgradeRefused)
    await start([Tally, Clerk])
    expect(await add(Tally)).toEqual(["2"])
  })

  it("is rejected if replicas persist nothing, because the new build would have no checkpoint", async () => {
    await start([Tally], { keep: "nothing" })
    await expect(upgrade([TallyOfTenths], 500)).rejects.toThrow(
      /only 0 of the required 2 replicas have persisted/,
    )
    expect(await add(Tally)).toEqual(["1"])
  })

  it("fails if another operator concurrently declares a different schema", async () => {
    await start([Tally])
    await upgrade([Tally])
    await using connection = await openConnection({ servers: servers(), name: "a quicker operator" })
    const slow = upgrade([TallyOfTenths])
    for (const index of [0, 1])
      await appendSchemaUpgrade(
        connection,
        { group: GroupName("main"), partition: Partition(index) },
        { number: 2, versions: new Map([["test/Tally", 7]]) },
      )
    const error = await slow.catch((cause: unknown) => cause)
    expect([SchemaConflict, UpgradeRefused]).toContain((error as Error).constructor) // depends on when the conflict is detected
    expect(String(error)).toMatch(/test\/Tally/)
  })

  it("fails while too few replicas hold the checkpoint, and succeeds on retry", async () => {
    await start([Tally])
    await upgrade([Tally])
    await using connection = await openConnection({ servers: servers(), name: "an operator who dies" })
    await stop()
    for (const index of [0, 1])
      await appendSchemaUpgrade(
        connection,
        { group: GroupName("main"), partition: Partition(index) },
        { number: 2, versions: new Map([["test/Tally", 2]]) },
      )
    await start([Tally], { replicas: ["r0"] })
    await expect(upgrade([TallyOfTenths], 500)).rejects.toBeInstanceOf(UpgradeRefused)
    await start([Tally], { replicas: ["r1"] })
    const seqs = await upgrade([TallyOfTenths])
    expect(seqs.length).toBe(2)
    expect(new UpgradeUnfinished(Partition(0), 7, { holders: [], needed: 2 }).message).toMatch(
      /2 replicas must save a checkpoint.*only 0 did \(none\)/,
    )
  })
})
