import { existsSync, rmSync } from "node:fs"
import { openConnection } from "@lockstep/nats"
import { changeOutbox, readOutboxes } from "@lockstep/operator"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../../../framework/cli/src/keys/operator.ts"
import { readManifest } from "../../../framework/cli/src/manifest/read.ts"
import { Deployed } from "../../../framework/cli/test/deployed.ts"
import { writeManifest } from "../../../framework/cli/test/supervisor.ts"
import { ACCOUNTS, accountsSource, LIARS, OPENING_BALANCE, Teller } from "./accounts.ts"
import { Forger } from "./forger.ts"

const GROUPS = ["east", "west", "vault"]
const SERVERS = ["server-n0", "server-n1", "server-n2"]
const REPLICAS = ["replica-r0", "replica-r1", "replica-r2"]
const POLL = { timeout: 120_000, interval: 100 }

const deployed = new Deployed()
const { project, supervisor } = deployed
const liesFile = project.path("lies")
const manifest = () => readManifest(project.path("lockstep.yaml"))
const operator = () => openConnection({ ...operatorConnectionOptionsOf(manifest()), name: "test" })
let settings: object
let teller: Teller

/** Waits until every transfer that the accounts have sent has arrived, and checks the books. */
async function expectBooksToBalance() {
  await expect.poll(async () => (await teller.audit()).undelivered, POLL).toEqual([])
  const books = await teller.audit()
  expect(books).toMatchObject({ money: ACCOUNTS.length * OPENING_BALANCE, outOfTurn: 0 })
  return books
}

async function moreRounds(count: number): Promise<void> {
  await expect.poll(() => teller.rounds, POLL).toBeGreaterThanOrEqual(teller.rounds + count)
}

async function countPaused(): Promise<number> {
  await using connection = await operator()
  const outboxes = await Promise.all(GROUPS.map((group) => readOutboxes(connection, { group })))
  return outboxes.flat().filter((outbox) => outbox.settings.isPaused).length
}

beforeAll(async () => {
  for (const file of ["actors.js", "old/actors.js"]) project.write(file, accountsSource({ liesFile }))
  project.write("lies", "")
  settings = await deployed.render({
    groups: { west: { partitions: 2, messaging: { hops: 50 } } },
    links: [
      ["east", "west"],
      ["east", "vault"],
    ],
    rateLimits: { shop: 10_000 },
  })
  supervisor.start()
  expect(await deployed.succeed("apply")).toMatch(
    /east: link to vault \(vault\), west \(west\)\n.*west: set the messaging limits: hops 50\n/s,
  )
  teller = await Teller.connect(project)
}, 240_000)

afterAll(async () => {
  await teller?.[Symbol.asyncDispose]()
  await deployed[Symbol.asyncDispose]()
})

// `east` and `west` vote, and each has a liar. `vault` has a synchronous primary. The tests build on each other.
describe("linked, signed groups from one manifest", { timeout: 600_000 }, () => {
  it("deliver every transfer once and in order, despite liars and kills of replicas and servers", async () => {
    await using forger = await Forger.start(manifest(), GROUPS)
    await teller.during(async () => {
      await moreRounds(5)
      // The first primary of `vault` is r0, and the voting groups cannot decide without r2.
      for (const units of [["replica-r0", "server-n1"], ["replica-r2"], ["replica-r1", "server-n0"]]) {
        await Promise.all(units.map((unit) => supervisor.stop(unit, "SIGKILL")))
        supervisor.start(...units)
        await moreRounds(4)
      }
    })
    expect((await expectBooksToBalance()).sent).toEqual(teller.acknowledged)
    expect(teller.dissenters.toSorted()).toEqual(Object.values(LIARS))
    const { Copies, Cursor, Inbound, Ack } = forger.lies
    expect(Math.min(Copies, Cursor, Inbound, Ack)).toBeGreaterThan(20)
  })

  it("refuse a build that sends other messages, and roll to a new build while the liars go on", async () => {
    // A replica with false state would stop the rollout, so the liars get new disks and lie only in channels.
    rmSync(liesFile)
    for (const [group, liar] of Object.entries(LIARS)) {
      await supervisor.stop(`replica-${liar}`, "SIGKILL")
      rmSync(project.path(`data/bank/replica-${liar}/groups/${group}`), { recursive: true })
      supervisor.start(`replica-${liar}`)
    }
    await expect.poll(countPaused, POLL).toBe(0) // `apply` repeats its steps for a group that does not answer yet
    expect(await deployed.succeed("apply")).toBe("")
    const doubling = accountsSource({ liesFile, sent: "2 * amount" })
    expect(
      await teller.during(() => deployed.upgrade(doubling, "--watch", "1").ended, { pauseMs: 500 }),
    ).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(
        /made different messages.*method +transfer\n +voted +sends \w+ "\w+" credit/s,
      ),
    })
    await using forger = await Forger.start(manifest(), GROUPS)
    const roll = async (): Promise<void> => {
      const { code, stdout, stderr } = await deployed.upgrade(accountsSource({ liesFile, build: 2 })).ended
      expect({ code, stderr: code === 0 ? "" : stderr }).toEqual({ code: 0, stderr: "" })
      expect(stdout).toMatch(/west\.credit: 0 of [1-9]/)
      await moreRounds(1)
    }
    // The gate and the temporary voter replay the log. On a busy machine, a heavy load would outrun them.
    await teller.during(roll, { pauseMs: 1500 })
    expect((await expectBooksToBalance()).sent).toEqual(teller.acknowledged)
    expect(await teller.builds()).toEqual([2, 2, 2, 2])
    expect(forger.lies.Inbound).toBeGreaterThan(10)
  })

  it("refuse a build without messaging, and the removal of a link for which messages wait", async () => {
    await writeManifest(project, { ...settings, links: [] })
    expect(await deployed.upgrade(accountsSource({ liesFile, messaging: false })).ended).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("Messaging cannot be turned off"),
    })
    project.write("actors.js", accountsSource({ liesFile, build: 2 }))
    await using connection = await operator()
    await changeOutbox(connection, { group: "vault", change: { _tag: "Pause", isPaused: true } })
    await teller.transfer("east/ada", "vault/ada")
    await writeManifest(project, { ...settings, links: [["east", "west"]] })
    expect(await project.run("apply", "--dry-run", "--timeout", "2")).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("group east has undelivered messages for vault"),
    })
    expect(await project.run("apply", "--force-unlink")).toMatchObject({
      code: 0,
      stdout: "east: link to west (west); remove the link to vault\nvault: remove the link to east\n",
      stderr: expect.stringContaining("group east keeps undelivered messages for vault"),
    })
    await changeOutbox(connection, { group: "vault", change: { _tag: "Pause", isPaused: false } })
    await writeManifest(project, settings)
    await deployed.succeed("apply")
    expect((await expectBooksToBalance()).sent).toEqual(teller.acknowledged)
  })

  it("resume after an interrupted backup, and go on from a backup that was taken under load", async () => {
    await teller.during(
      async () => {
        using interrupted = project.start("backup", "bank.backup")
        interrupted.child.stderr.on("data", (text: string) => {
          if (text.includes("wait until the copy is complete")) interrupted.child.kill("SIGINT")
        })
        await interrupted.ended
        expect([interrupted.child.signalCode, existsSync(project.path("bank.backup"))]).toEqual([
          "SIGINT",
          false,
        ])
        expect(await countPaused()).toBe(0)
        await deployed.succeed("backup", "bank.backup")
        expect(await countPaused()).toBe(0)
      },
      { pauseMs: 500 },
    )
    await teller[Symbol.asyncDispose]()
    await Promise.all([...REPLICAS, ...SERVERS].map((unit) => supervisor.stop(unit, "SIGKILL")))
    rmSync(project.path("data"), { recursive: true })
    supervisor.start(...SERVERS)
    expect((await project.run("restore", "bank.backup", "--group", "west", "--dry-run")).stderr).toMatch(
      /group west is restored without east.*lockstep channels/,
    )
    expect(await project.run("restore", "bank.backup")).toMatchObject({
      code: 0,
      stderr: expect.not.stringContaining("Warning"),
    })
    supervisor.start(...REPLICAS)
    teller = await Teller.connect(project)
    await teller.during(() => moreRounds(2))
    expect(await countPaused()).toBe(0)
    await expectBooksToBalance()
  })
})
