import { execFileSync } from "node:child_process"
import { rmSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { crdt, multiMaster } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { MERGING_MODES, rollIn } from "../chaos/merging/actors.ts"
import { canFillDisks, emptyDisk } from "../chaos/replica-store.ts"
import { HostGroup } from "../groups/hosts.ts"
import { ProcessGroup } from "../groups/processes.ts"

const soon = { timeout: 30_000 }

describe.concurrent.each(MERGING_MODES)("%s", (mode) => {
  const Roll = rollIn(mode)
  const processes = {
    module: new URL("../chaos/merging/actors.ts", import.meta.url),
    env: { CHAOS_MODE: mode },
    disks: true,
  }

  it("waits for the only other holder of a write after a disk loss, and keeps the write while all disks are replaced", async () => {
    await using group = await HostGroup.start([Roll], { hosting: { drainMs: 500 } })
    const replaceDisk = async (replica: string): Promise<void> => {
      await group.stop(replica)
      rmSync(group.dataDir(replica), { recursive: true })
    }
    await group.stop("r2")
    await using writer = await group.connect()
    await writer.actor(Roll, "a").add("Ada")
    await replaceDisk("r1")
    await group.stop("r0")
    await Promise.all([group.start("r1"), group.start("r2")])
    await sleep(3000) // no timeout may make it ready
    expect(group.host("r1").status).toMatchObject([{ caughtUp: false, waits: expect.stringContaining("r0") }])
    await group.startAll(["r0"])
    for (const replica of ["r0", "r2", "r1"]) {
      await replaceDisk(replica)
      await group.startAll([replica])
    }
    await using reader = await group.connect()
    expect(await reader.actor(Roll, "a").read()).toMatchObject({ names: ["Ada"], count: 1 })
  })

  it("stops waiting for an absent peer once the operator accepts the data loss", async ({
    expect: { poll },
  }) => {
    await using group = await ProcessGroup.start(processes)
    await Promise.all([group.ruin("r0"), group.ruin("r1")])
    await group.replica("r1").spawn()
    const advice = () =>
      String(group.replica("r1").log.find(({ event }) => event === "disk-lost")?.["detail"])
    await poll(advice, soon).toContain("can permanently lose acknowledged writes")
    const [, id = ""] = /LOCKSTEP_ACCEPT_DATA_LOSS=(\w+)/.exec(advice()) ?? []
    const replica = await group.add("r1", { env: { LOCKSTEP_ACCEPT_DATA_LOSS: id } })
    await replica.start()
    await poll(() => replica.log.find(({ event }) => event === "recovered"), soon).toMatchObject({
      acceptsDataLoss: true,
    })
    await using client = await group.connect()
    await client.actor(Roll, "a").add("Ada")
    expect(await client.actor(Roll, "a").read()).toMatchObject({ names: ["Ada"], count: 1 })
  })

  it.skipIf(
    !canFillDisks, // needs prlimit
  )(
    "is not ready while its disk is full, reports why, and resumes afterwards",
    async ({ expect: { poll } }) => {
      await using group = await ProcessGroup.start(processes)
      await using client = await group.connect({ limits: { deadlineMs: 2000 } })
      const roll = client.actor(Roll, "a")
      await roll.add("first")
      const executed = await Promise.all(group.replicas.map(async (one) => (await one.status())[0]?.executed))
      const serving = group.replica(`r${executed.indexOf(1)}`)
      const readiness = async (): Promise<string> => {
        const answer = await fetch(`${serving.health}/ready`)
        return `${answer.status} ${await answer.text()}`
      }
      execFileSync("prlimit", ["--pid", String(serving.pid), "--fsize=1:"])
      await roll.add("meets the full disk").catch(() => undefined)
      await poll(readiness, soon).toMatch(/^503 .*journal writes are failing \(EFBIG/)
      await roll.add("moved")
      emptyDisk(serving.pid)
      await poll(readiness, soon).toMatch(/^200/)
      expect((await roll.read()).names).toEqual(expect.arrayContaining(["first", "moved"]))
    },
  )
})

it.concurrent("retires a lost multi-master site, which ends a recovery that waited for it", async () => {
  const Roll = rollIn("multi-master")
  await using group = await HostGroup.start([Roll], { create: { partitions: 2 } })
  const change = (...voters: Array<string>) =>
    changeMembership({ servers: group.server.url, mode: multiMaster({ conflicts: crdt() }), voters })
  await using client = await group.connect()
  await client.actor(Roll, "a").add("Ada")
  await client.converged()
  await Promise.all([group.stop("r1"), group.stop("r2")])
  rmSync(group.dataDir("r1"), { recursive: true })
  const recovering = await group.start("r1")
  await expect(change("r0", "r2")).rejects.toMatchObject({ _tag: "MoveRefused", missing: ["r2"] })
  expect(recovering.caughtUp).toBe(false)
  await change("r0", "r1")
  expect(recovering.caughtUp).toBe(true)
  await client.actor(Roll, "a").add("Ben")
  await client.converged()
  await group.stop("r0")
  expect(await client.actor(Roll, "a").read()).toMatchObject({ names: ["Ada", "Ben"], count: 2 })
})
