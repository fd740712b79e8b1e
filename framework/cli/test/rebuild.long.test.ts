import { renameSync, rmSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { expect, it } from "vitest"
import { counter, Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const SERVERS = ["server-n0", "server-n1", "server-n2"]
const REPLICAS = ["replica-r0", "replica-r1"]
const POLL = { timeout: 60_000, interval: 200 }

/** Starts a synchronous group whose counter is 1, and whose other partition has never had a write. */
async function deploy(): Promise<Deployed> {
  const bank = new Deployed(counter({ mode: 'primaryBackup({ replication: "synchronous", replicas: 2 })' }))
  const { replicas } = await writeManifest(bank.project)
  await bank.render({ replicas: replicas.slice(0, 2), partitions: 2 })
  bank.supervisor.start()
  await bank.succeed("apply")
  await add(bank)
  return bank
}

async function add(bank: Deployed): Promise<number> {
  await using caller = await bank.caller()
  const count = await caller.add("a")
  await sleep(1500) // for a renewal
  return count
}

const dataOf = (bank: Deployed, unit: string) => bank.project.path(`data/bank/${unit}`)

/** Restarts replicas together. `change` runs on each data directory in between. */
async function restart(bank: Deployed, units: ReadonlyArray<string>, change: (folder: string) => void) {
  await Promise.all(units.map((unit) => bank.supervisor.stop(unit, "SIGKILL")))
  for (const unit of units) change(dataOf(bank, unit))
  bank.supervisor.start(...units)
}

const erase = (folder: string) => rmSync(folder, { recursive: true })
const unmount = (folder: string) => renameSync(folder, `${folder}.disk`)
function remount(folder: string): void {
  erase(folder)
  renameSync(`${folder}.disk`, folder)
}

/** Waits until the replicas miss their writes. Then loses the log, and tries a rebuild. */
async function rebuild(bank: Deployed) {
  await expect.poll(async () => (await bank.project.run("status")).stdout, POLL).toContain("mounted")
  await restart(bank, SERVERS, erase)
  await restart(bank, REPLICAS, () => undefined)
  return await bank.project.run("restore", "--from-replicas")
}

const REFUSED = {
  code: 3,
  stdout: expect.stringContaining("Writes that only r0, r1 held are lost"),
  stderr: expect.stringContaining("--accept-loss"),
}

it("does not rebuild from empty folders without consent, but from the disks", async () => {
  await using bank = await deploy()
  await restart(bank, REPLICAS, unmount)
  expect(await rebuild(bank)).toMatchObject(REFUSED)
  await restart(bank, REPLICAS, remount)
  await bank.succeed("restore", "--from-replicas")
  await bank.succeed("apply")
  expect(await add(bank)).toBe(2)
}, 300_000)

it("does not rebuild from outdated disks without consent", async () => {
  await using bank = await deploy()
  for (const unit of REPLICAS) {
    await restart(bank, [unit], unmount)
    await bank.succeed("apply")
    await add(bank)
  }
  await restart(bank, REPLICAS, remount)
  expect(await rebuild(bank)).toMatchObject(REFUSED)
}, 300_000)
