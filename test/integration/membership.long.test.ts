import { NoQuorum, primaryBackup, stateMachine } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { expectEqual, ledgers, Load } from "./load.ts"
import { OnceLedger } from "./primary-ledger.ts"

const once = primaryBackup({ replication: "synchronous" })
const voted = stateMachine({ faults: 1, faultModel: "byzantine" })

describe("a primary-backup group that was killed, and of which one replica never returns", () => {
  it("elects no primary until an operator removes that replica, and loses no write", async () => {
    const module = new URL("primary-ledger.ts", import.meta.url)
    await using group = await ProcessGroup.start({ module, disks: true })
    const { names, replicas } = group
    await using client = await group.connect()
    const ledger = client.actor(OnceLedger, "key")
    await group.inSync()
    expect(await ledger.record("before")).toBe(0)
    await Promise.all(replicas.map((replica) => replica.kill()))
    await Promise.all(replicas.slice(0, 2).map((replica) => replica.start()))
    // Both replicas have declared their candidacy by the time this call fails.
    await using hasty = await group.connect({ limits: { deadlineMs: 4000 } })
    await expect(hasty.actor(OnceLedger, "key").record("too early")).rejects.toBeInstanceOf(NoQuorum)
    await changeMembership({ servers: group.servers, mode: once, voters: names.slice(0, 2) })
    expect(await ledger.record("after")).toBe(1)
    expect(await ledger.all()).toEqual(["before", "after"])
  })
})

describe("a standby that joins after the log was truncated", () => {
  it("fetches a checkpoint and replaces a dead replica under load", async () => {
    const settings = { createCheckpointEveryBatches: 20, truncateMarginEntries: 50 }
    await using group = await ProcessGroup.start({ ...ledgers(), disks: true, settings })
    const { url: servers } = group.server
    await using client = await group.connect()
    const load = new Load(client)
    await load.progress(800)
    await group.replica("r2").kill()
    const spare = await group.add("r3", { settings: { standby: "true" } })
    await spare.start()
    expect(spare.log.some(({ event }) => event === "installed")).toBe(true)
    await changeMembership({ servers, mode: voted, voters: ["r0", "r1", "r3"] })
    // With r1 down too, the new replica's votes are needed.
    await group.replica("r1").kill()
    await load.progress(100)
    await load.stopAndCheck()
    await expectEqual([group.replica("r0"), spare])
    expect(client.counts.dissents.size).toBe(0)
  })
})
