import { expect, it, vi } from "vitest"
import { ON_PACKAGE, ProcessGroup } from "../groups/processes.ts"
import { Purse } from "./purse.ts"
import { restart, Savers, started } from "./savers.ts"

vi.setConfig({ testTimeout: 600_000 })

it("a group of five gets new code by a rolling restart, and no call fails", async () => {
  const { group, client } = await started(2)
  await using _ = group
  const savers = new Savers(client)
  await savers.raisedBy(1)
  await restart(group, group.names, "next")
  await savers.raisedBy(2)
  for (const raised of await savers.stop()) expect(raised).toMatch(/^1+2+$/)
  await client.close()
})

it("a rollback halfway through restores the old code, and no call fails", async () => {
  const { group, client } = await started(1)
  await using _ = group
  const savers = new Savers(client)
  await savers.raisedBy(1)
  await restart(group, ["r0"], "next")
  await restart(group, ["r0"], "first")
  await restart(group, ["r1", "r2"], "next")
  await savers.raisedBy(2)
  await restart(group, ["r2", "r1"], "first")
  await savers.raisedBy(1)
  for (const raised of await savers.stop()) expect(raised).toMatch(/^1+2*1*$/)
  await client.close()
})

it("new code changes no result of a group whose third voter has never started", async () => {
  const module = new URL("purse.ts", import.meta.url)
  await using group = await ProcessGroup.start({
    module,
    disks: true,
    names: ["r0", "r1"],
    settings: { createReplicas: "r0,r1,r2" },
  })
  await using client = await group.connect({ limits: { deadlineMs: 10_000 } })
  const purse = client.actor(Purse, "ann")
  for (let i = 1; i <= 40; i++) expect(await purse.deposit(1)).toBe(i)
  await restart(group, ["r0", "r1"], "next")
  expect(await purse.balance()).toBe(40)
  expect(await purse.deposit(1)).toBe(42)
})

it("a new Node version is a new build: its replicas follow until enough run it, and none halts", async () => {
  const { group, client } = await started(1)
  await using _ = group
  const savers = new Savers(client)
  await savers.raisedBy(1)
  // Makes the replica report a different Node version.
  const versions = `Object.defineProperty(process, "versions", { value: { ...process.versions, node: "99.0.0" } })`
  const engine = `--import data:text/javascript,${encodeURIComponent(versions)}`
  const env = { NODE_OPTIONS: `${ON_PACKAGE} ${engine}` }
  await restart(group, ["r0"], "first", env)
  const first = group.replica("r0")
  await expect.poll(async () => (await first.status())[0]?.waits).toMatch(/Node 2\d\.\d+\.\d+ → 99\.0\.0/)
  await restart(group, ["r1", "r2"], "first", env)
  for (const raised of await savers.stop()) expect(raised).toMatch(/^1+$/)
  for (const replica of group.replicas) expect((await replica.status())[0]?.halted).toBeUndefined()
  await client.close()
})

it("in development, replicas that are all killed and restarted with new code run that code", async () => {
  const { group, client } = await started(1)
  await using _ = group
  const purse = client.actor(Purse, "ann")
  for (let i = 1; i <= 5; i++) expect(await purse.deposit(1)).toBe(i)
  await Promise.all(group.replicas.map((replica) => replica.kill()))
  const next = await Promise.all(group.names.map((name) => group.add(name, { env: { CODE: "next" } })))
  await Promise.all(next.map((replica) => replica.start()))
  const before = await purse.balance()
  expect(await purse.deposit(1)).toBe(before + 2)
  await client.close()
})
