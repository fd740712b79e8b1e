import { readdirSync, readFileSync, rmSync, statSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"
import { deleteStream, openConnection, readStreamInfo } from "@lockstep/nats"
import { type ActorClass, connect, stateMachine } from "lockstep"
import { truncateLogs } from "lockstep/admin"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

/** One group per row. `Voting` names no group, and so belongs to the manifest's. */
const GROUPS = [
  { type: "Voting", group: "bank", mode: 'stateMachine({ faults: 1, faultModel: "byzantine" })' },
  {
    type: "Coded",
    group: "coded",
    mode: 'stateMachine({ faults: 1, faultModel: "byzantine", checkpoints: erasureCoded({ data: 2, parity: 1 }) })',
  },
  {
    type: "Primary",
    group: "primary",
    mode: 'primaryBackup({ replication: "semi-synchronous", replicas: 3, acknowledgements: 1 })',
  },
  { type: "Sites", group: "sites", mode: "multiMaster({ conflicts: crdt(), replicas: 3 })" },
  { type: "Ring", group: "ring", mode: "leaderless({ n: 2, r: 2, w: 2, conflicts: crdt() })" },
]

const SOURCE = `import * as lockstep from "lockstep"
const { crdt, erasureCoded, leaderless, multiMaster, primaryBackup, stateMachine } = lockstep
function account(name, group, mode) {
  const merges = mode.traits.executes === "any"
  class Account {
    cents = merges ? new lockstep.PNCounter() : 0
    terms = merges ? new lockstep.PNCounter() : "small print ".repeat(400) // large enough for a primary to journal deltas
    deposit() { merges ? this.cents.add(1) : this.cents++ }
    balance() { return merges ? this.cents.value : this.cents }
  }
  lockstep.Command()(Account.prototype, "deposit", Object.getOwnPropertyDescriptor(Account.prototype, "deposit"))
  lockstep.Query()(Account.prototype, "balance", Object.getOwnPropertyDescriptor(Account.prototype, "balance"))
  lockstep.Replicated({ name, version: 1, mode, ...(group !== "bank" && { group }) })(Account)
  return Account
}
export const actors = [${GROUPS.map(({ type, group, mode }) => `account("${type}", "${group}", ${mode})`).join(",\n")}]
`

interface Account {
  deposit(): void
  balance(): number
}

/** The tag puts its actor in another partition of the group `bank`. */
const KEYS = ["ada", "bob", "{e}cy", "di"]
const SERVERS = ["server-n0", "server-n1", "server-n2"]
const REPLICAS = ["replica-r0", "replica-r1", "replica-r2"]
const POLL = { timeout: 60_000, interval: 200 }

let bank: Deployed
/** The balance of each account, by `<class>/<key>`, as the last test left it. */
let balances: Record<string, number>
/** The balances in `part.backup`. */
let partial: Record<string, number>

const operator = () => operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")))
const dataOf = (unit: string) => bank.project.path(`data/bank/${unit}`)

async function loseDisks(units: ReadonlyArray<string>): Promise<void> {
  await Promise.all(units.map((unit) => bank.supervisor.stop(unit, "SIGKILL")))
  for (const unit of units) rmSync(dataOf(unit), { recursive: true })
}

async function countSeedMessages(): Promise<number> {
  await using connection = await openConnection({ ...operator(), name: "test" })
  const streams = await Promise.all(GROUPS.map(({ group }) => readStreamInfo(connection, `SEED_${group}`)))
  return streams.reduce((sum, stream) => sum + (stream?.state.messages ?? 0), 0)
}

async function caller(deadlineMs = 30_000) {
  const { actors }: { actors: Array<ActorClass & (new () => Account)> } = await import(
    pathToFileURL(bank.project.path("old/actors.js")).href
  )
  const keyFile = bank.project.path("keys/caller-shop.key")
  const client = await connect({ ...operator(), keyFile, group: "bank", limits: { deadlineMs } })
  const accounts = actors.flatMap((actorClass, index) =>
    KEYS.map((key) => [`${GROUPS[index]?.type}/${key}`, client.actor(actorClass, key)] as const),
  )
  const read = async (): Promise<Record<string, number>> =>
    Object.fromEntries(await Promise.all(accounts.map(async ([name, one]) => [name, await one.balance()])))
  return { accounts, read, [Symbol.asyncDispose]: () => client.close() }
}

/** Checks the balances with a new client, and that every account takes another deposit. */
async function expectToContinue(expected: Record<string, number>): Promise<void> {
  await using client = await caller()
  expect(await client.read()).toEqual(expected)
  await Promise.all(client.accounts.map(([, account]) => account.deposit()))
  balances = Object.fromEntries(Object.entries(expected).map(([name, cents]) => [name, cents + 1]))
  expect(await client.read()).toEqual(balances)
}

beforeAll(async () => {
  bank = new Deployed(SOURCE)
  await bank.render({ groups: { bank: { partitions: 2, tags: true }, ring: { partitions: 2 } } })
  bank.supervisor.start()
  await bank.succeed("apply")
}, 180_000)

afterAll(() => bank[Symbol.asyncDispose]())

describe("a signed project with a group of each mode", { timeout: 600_000 }, () => {
  it("is backed up under load, and restored after the loss of every disk", async () => {
    await using client = await caller()
    const acknowledged = Object.fromEntries(client.accounts.map(([name]) => [name, 0]))
    const backedUp = new AbortController()
    // Half of the accounts rest during the backup, so that their saved balances are known exactly.
    const rests = (name: string): boolean => KEYS.indexOf(name.split("/")[1] ?? "") % 2 === 0
    const load = client.accounts.map(async ([name, account]) => {
      for (
        let count = 1;
        !backedUp.signal.aborted && !(rests(name) && count > 3);
        count++, await sleep(400)
      ) {
        await account.deposit()
        acknowledged[name] = count
      }
    })
    await expect.poll(() => Math.min(...Object.values(acknowledged)), POLL).toBe(3)
    const before = { ...acknowledged }
    const backup = bank.project.run("backup", "bank.backup").finally(() => backedUp.abort())
    const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
    let firstSeq = 0
    for (; !backedUp.signal.aborted; await sleep(1000))
      firstSeq =
        (await truncateLogs({ ...operator(), group: "bank", mode, marginEntries: 0 }))[0]?.firstSeq ?? 0
    expect(firstSeq).toBeGreaterThan(1)
    const { code, stderr } = await backup
    await Promise.all(load)
    expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining("Copied bank/1") })
    expect(statSync(bank.project.path("bank.backup")).mode & 0o777).toBe(0o600)
    expect(await bank.project.run("restore", "bank.backup")).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("already exists on the servers"),
    })

    const manifest = readFileSync(bank.project.path("lockstep.yaml"), "utf8")
    bank.project.write("untagged.yaml", manifest.replace("tags: true", "tags: false"))
    for (const command of [["apply"], ["restore", "bank.backup", "--replace"]])
      expect(await bank.project.run(...command, "--manifest", "untagged.yaml")).toMatchObject({
        code: 3,
        stderr: expect.stringContaining("tags cannot be turned off"),
      })

    await loseDisks([...REPLICAS, ...SERVERS])
    bank.supervisor.start(...SERVERS)
    // Only the record beside the keys remembers the groups.
    expect(await bank.project.run("apply")).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("groups.json"),
    })
    bank.project.write("cut.backup", readFileSync(bank.project.path("bank.backup")).subarray(0, -1))
    expect((await bank.project.run("restore", "cut.backup")).code).toBe(3)
    expect(await countSeedMessages()).toBe(0)
    using interrupted = bank.project.start("restore", "bank.backup")
    interrupted.child.stdout.once("data", () => interrupted.child.kill("SIGKILL"))
    await interrupted.ended
    await bank.succeed("restore", "bank.backup")
    expect(await countSeedMessages()).toBeGreaterThan(0)
    bank.supervisor.start(...REPLICAS)
    await bank.succeed("apply")

    await using restored = await caller()
    const saved = await restored.read()
    const isWrong = ([name, cents]: [string, number]): boolean =>
      !(cents >= (before[name] ?? Infinity) && cents <= (acknowledged[name] ?? 0))
    expect(Object.entries(saved).filter(isWrong)).toEqual([])
    await expectToContinue(saved)
  })

  it("names an unreachable site, and fills an empty disk from its peers once the seeds are gone", async () => {
    await loseDisks(["replica-r2"])
    expect(
      await bank.project.run("backup", "part.backup", "--group", "sites", "--timeout", "15"),
    ).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("--without r2"),
    })
    await bank.succeed("backup", "part.backup", "--without", "r2")
    bank.supervisor.start("replica-r2", "truncation")
    await bank.succeed("apply")
    await expect.poll(countSeedMessages, POLL).toBe(0)
    await bank.supervisor.stop("truncation")
    await loseDisks(["replica-r1"])
    bank.supervisor.start("replica-r1")
    await bank.succeed("apply")
    partial = balances
    await expectToContinue(balances)
  })

  it("is rebuilt from the replicas that still run when the servers lose their disks", async () => {
    await using earlier = await caller(3000)
    await earlier.read() // a client connects to a group at its first call
    await loseDisks(SERVERS)
    bank.supervisor.start(...SERVERS)
    const refused = await bank.project.run("restore", "--from-replicas")
    expect(refused).toMatchObject({ code: 3, stderr: expect.stringContaining("--accept-loss") })
    expect(refused.stdout).toMatch(/^bank\/0: keeps the checkpoint of .* Calls after .* are lost\.$/m)
    expect(refused.stdout).toMatch(/^sites\/0: keeps everything .* No acknowledged write is lost\.$/m)
    // The replicas wait now, and tell a desk that has no record.
    rmSync(bank.project.path("keys/groups.json"))
    expect(await bank.project.run("apply")).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("holds data"),
    })
    expect(
      await bank.project.run(
        "restore",
        "--from-replicas",
        "--accept-loss",
        "--group",
        "bank",
        "--manifest",
        "untagged.yaml",
      ),
    ).toMatchObject({ code: 4, stderr: expect.stringContaining("Next: set tags: true") })
    await bank.succeed("restore", "--from-replicas", "--accept-loss")
    await bank.succeed("apply")
    const deposits = () =>
      earlier.accounts.map(([, account]) => Promise.resolve(account.deposit()).catch(String))
    await expect
      .poll(() => Promise.all(deposits()), POLL)
      .toEqual(earlier.accounts.map(() => expect.stringContaining("the group was restored")))
    await expectToContinue(balances)
  })

  it("goes back to a backup while it runs, and starts one group empty on request", async () => {
    await bank.succeed("restore", "part.backup", "--replace")
    await bank.succeed("apply")
    await expectToContinue(partial)
    await using connection = await openConnection({ ...operator(), name: "test" })
    await deleteStream(connection, "LOG_primary_0")
    expect((await bank.project.run("apply")).code).toBe(3)
    await bank.succeed("apply", "--start-empty", "primary")
    await expectToContinue({ ...balances, ...Object.fromEntries(KEYS.map((key) => [`Primary/${key}`, 0])) })
    expect(readdirSync(dataOf("replica-r0"))).toContainEqual(expect.stringMatching(/\.sqlite\.of-/))
  })

  it("is not rebuilt without consent from folders that have replaced a disk", async () => {
    await loseDisks(["replica-r1"])
    bank.supervisor.start("replica-r1")
    await bank.succeed("apply")
    await bank.supervisor.stop("replica-r0")
    await bank.supervisor.stop("replica-r1")
    await loseDisks(["replica-r2"])
    bank.supervisor.start("replica-r2")
    const status = async () => (await bank.project.run("status")).stdout
    await expect.poll(status, POLL).toMatch(/r2 is waiting: its disk[^]*r2 is waiting: The replica's disk/)
    await loseDisks(SERVERS)
    bank.supervisor.start(...SERVERS, "replica-r0", "replica-r1")
    const doubts = {
      primary: "not confirmed the folders of r0, r1, r2",
      sites: "Writes that only r1, r2 held are lost",
    }
    for (const [group, doubt] of Object.entries(doubts))
      expect.soft(await bank.project.run("restore", "--from-replicas", "--group", group)).toMatchObject({
        code: 3,
        stdout: expect.stringContaining(doubt),
      })
  })
})
