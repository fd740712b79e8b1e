import { rmSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { Command, primaryBackup, Replicated } from "lockstep"
import { changeMembership, placeGroup } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { HostGroup } from "../groups/hosts.ts"

const mode = primaryBackup({ replication: "asynchronous" })

@Replicated({ name: "test/Tally", version: 1, mode })
class Tally {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

/** Stops all replicas: r1 has one write, r2 has two, and r0, the last in sync, has three. */
async function stopInTurn(group: HostGroup): Promise<void> {
  await using client = await group.connect()
  for (const replica of ["r1", "r2", "r0"]) {
    await group.inSync()
    await client.actor(Tally, "t").add()
    await group.abreast()
    await group.stop(replica)
  }
}

async function add(group: HostGroup): Promise<number> {
  await using client = await group.connect()
  return await client.actor(Tally, "t").add()
}

it.concurrent("does not elect the last in-sync replica after it has lost its disk", async () => {
  await using group = await HostGroup.start([Tally])
  await stopInTurn(group)
  rmSync(group.dataDir("r0"), { recursive: true })
  await group.startAll(["r1", "r2"])
  const emptied = await group.start("r0")
  await vi.waitUntil(() => emptied.status[0]?.waits?.includes("--accept-loss"), 10_000)
  await sleep(2500) // more than two leases
  expect([group.primary, emptied.caughtUp]).toEqual([undefined, false])

  await changeMembership({ servers: group.server.url, mode, voters: group.names, acceptLoss: true })
  expect(await group.inSync()).toBe("r2")
  expect(await add(group)).toBe(3)
}, 120_000)

it.concurrent("waits for a staying replica that may be the most advanced, and lets the old primary rejoin", async () => {
  await using group = await HostGroup.start([Tally])
  const pool = { servers: group.server.url, mode, voters: 3, deadlineMs: 1000 }
  await placeGroup({ ...pool, replicas: group.names })
  await stopInTurn(group)
  await group.startAll(["r1", "r3"])
  const replaced = { ...pool, replicas: ["r1", "r2", "r3"] }
  await expect(placeGroup({ ...replaced, acceptLoss: true })).rejects.toMatchObject({
    _tag: "MoveRefused",
    missing: ["r2"],
  })

  await group.startAll(["r2"])
  await expect(placeGroup(replaced)).rejects.toThrow(/start r0 on its disk, or remove it and accept the loss/)
  await placeGroup({ ...replaced, acceptLoss: true, deadlineMs: 60_000 })
  expect(await add(group)).toBe(3)

  await group.start("r0")
  await placeGroup({ ...pool, replicas: group.names, deadlineMs: 60_000 })
  expect(await add(group)).toBe(4)
}, 120_000)
