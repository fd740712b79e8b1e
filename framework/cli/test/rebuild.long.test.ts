import { renameSync, rmSync } from "node:fs"
import { expect, it } from "vitest"
import { counter, Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const SERVERS = ["server-n0", "server-n1", "server-n2"]
const REPLICAS = ["replica-r0", "replica-r1"]
const POLL = { timeout: 60_000, interval: 200 }

const SYNCHRONOUS = 'primaryBackup({ replication: "synchronous", replicas: 2, inSyncMin: 1 })'

/** Starts a group whose counter is 1, and whose other partition has never had a write. */
async function deploy(mode = SYNCHRONOUS): Promise<Deployed> {
  const bank = new Deployed(counter({ mode }))
  const { replicas } = await writeManifest(bank.project)
  await bank.render({ replicas: replicas.slice(0, 2), partitions: 2 })
  bank.supervisor.start()
  await bank.succeed("apply")
  await add(bank)
  return bank
}

async function add(bank: Deployed): Promise<number> {
  await using caller = await bank.caller()
  return await caller.add("a")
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

/** Moves one replica after the other to a temporary folder, and counts there. */
async function unmountInTurn(bank: Deployed): Promise<void> {
  for (const unit of REPLICAS) {
    await restart(bank, [unit], unmount)
    await bank.succeed("apply")
    await add(bank)
  }
}

async function waitForDisks(bank: Deployed): Promise<void> {
  await expect.poll(async () => (await bank.project.run("status")).stdout, POLL).toContain("mounted")
}

const rebuild = (bank: Deployed) => bank.project.run("restore", "--from-replicas")
const REFUSED = {
  code: 3,
  stdout: expect.stringContaining("has not confirmed the folders of r0, r1"),
  stderr: expect.stringContaining("--accept-loss"),
}

it("rebuilds from replicas that still run without asking", async () => {
  await using bank = await deploy()
  await restart(bank, SERVERS, erase)
  expect(await bank.succeed("restore", "--from-replicas")).toContain("No acknowledged write is lost.")
  await bank.succeed("apply")
  expect(await add(bank)).toBe(2)
}, 300_000)

it("does not rebuild from empty folders without consent, and loses nothing once the disks are back", async () => {
  await using bank = await deploy()
  await restart(bank, REPLICAS, unmount)
  await waitForDisks(bank)
  await restart(bank, SERVERS, erase)
  expect(await rebuild(bank)).toMatchObject(REFUSED)
  await restart(bank, REPLICAS, remount)
  await bank.succeed("restore", "--from-replicas", "--accept-loss")
  await bank.succeed("apply")
  expect(await add(bank)).toBe(2)
}, 300_000)

it("does not rebuild from outdated disks without consent", async () => {
  await using bank = await deploy()
  await unmountInTurn(bank)
  await restart(bank, REPLICAS, remount)
  await waitForDisks(bank)
  await restart(bank, SERVERS, erase)
  expect(await rebuild(bank)).toMatchObject(REFUSED)
}, 300_000)

it.each([SYNCHRONOUS, "multiMaster({ replicas: 2, conflicts: lastWriteWins() })"])(
  "does not rebuild without consent from older disks that return after the loss of the log: %s",
  async (mode) => {
    await using bank = await deploy(mode)
    await unmountInTurn(bank)
    await restart(bank, SERVERS, erase)
    await restart(bank, REPLICAS, remount)
    expect(await rebuild(bank)).toMatchObject(REFUSED)
  },
  300_000,
)
