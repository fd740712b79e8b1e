import { abandonBuild } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { assessHealth } from "../../framework/operator/src/readers/status/health.ts"
import { survey } from "../../framework/operator/src/readers/status/survey.ts"
import { ProcessGroup } from "../groups/processes.ts"
import { Purse } from "./purse.ts"

vi.setConfig({ testTimeout: 120_000 })

const SOON = { timeout: 30_000 }

it("a group whose voters all have different states is diverged, and recovers with corrected code", async () => {
  await using group = await ProcessGroup.start({
    module: new URL("purse.ts", import.meta.url),
    disks: true,
    env: { CODE: "erratic", NODE_ENV: "production" },
    settings: {
      createCheckpointEveryBatches: 5,
      accept: "single-copy-log,unverified-callers,unverified-sync-interval",
    },
  })
  const address = { servers: group.servers, group: "main" }
  const health = async () => assessHealth(await survey(address), [])
  await using client = await group.connect()
  const purse = client.actor(Purse, "ann")
  for (let i = 0; i < 20; i++) await purse.deposit(1)
  expect((await health()).health).toBe("healthy")
  await purse.deposit(13)
  for (let i = 0; i < 40; i++) await purse.deposit(1)
  await expect.poll(health, SOON).toEqual({
    health: "diverged",
    problems: [expect.stringContaining("no quorum of partition 0's voters has the same state")],
  })
  for (const replica of group.replicas) {
    const ready = async () => fetch(`${String(replica.health)}/ready`)
    await expect.poll(async () => (await ready()).status, SOON).toBe(503)
    expect(await (await ready()).text()).toContain("Correct the nondeterministic code")
  }

  await Promise.all(group.replicas.map((replica) => replica.stop()))
  const starts = group.names.map(async (name) => (await group.add(name, { env: { CODE: "first" } })).start())
  const through = await vi.waitUntil(
    async () => Number(/entries \d+ to (\d+)/.exec((await health()).problems.join())?.[1]),
    SOON,
  )
  await abandonBuild({ ...address, partition: 0, through })
  await Promise.all(starts)
  expect(await purse.balance()).toBe(20 + 13 + 40)
  await expect.poll(health, SOON).toEqual({ health: "healthy", problems: [] })
})
