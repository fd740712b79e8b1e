import { readdirSync, rmSync } from "node:fs"
import { join } from "node:path"
import type { Client } from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { buildPackage, PACKAGE } from "../package.ts"
import { ARCHIVES, type Class, classesOf, connectTo, hostingsOf, type Kind } from "./archive.ts"
import { listKeys, noteOf, readStates, settle, type Seen, unpack } from "./archive.ts"
import { Project, type Replicas } from "./project.ts"

// Opens the data that each release has left after SIGKILL, in production and without an operator. See freeze.ts.

await buildPackage()

const DAY_MS = 24 * 3_600_000
const soon = { timeout: 120_000, interval: 100 }

/** The events of a replica that could not use its own data. Its peers would hide that from a client. */
const DAMAGE = /damaged|failed|dead-letter|disk-lost|halted|journal-cut|put-aside|rejoining|salvaged/

const versionsOf = (kind: Kind) =>
  readdirSync(ARCHIVES).flatMap((name) => name.match(`^(.+)-${kind}.tar.zst$`)?.[1] ?? [])

/** The releases before 0.1.0 have neither messages nor backups. */
const LINKED = versionsOf("signed").filter((version) => version !== "0.0.2")

// The tests run one by one. Several starved clusters spend the processor on elections and retries.
describe("today's replicas", { timeout: 600_000 }, () => {
  it.each(versionsOf("modes"))("open every mode of a killed %s whole", async (version) => {
    await using archive = new Archive(version, "modes")
    await archive.startServer()
    await archive.start()
    await expectWhole(archive, archive.expected.killed)
    expect(await archive.findDamage()).toEqual([])
    await expectSameAfterRestart(archive)
  })

  it("repeat a killed 0.3.0's last calls only once its unrecorded variables are left out of the build", async () => {
    await using archive = new Archive("0.3.0", "modes")
    await archive.startServer()
    const [group = ""] = Object.keys(classesOf(archive).modes)
    const waiting = archive.startReplicas(
      hostingsOf("modes", group).map((one) => Object.assign(one, { env: { FEE: "5" } })),
    )
    await vi.waitFor(async () => {
      const reports = await waiting.reports()
      expect(reports.map(({ isReady }) => isReady)).toEqual([false, false, false])
      for (const { partitions } of reports)
        expect(partitions.map(({ waits }) => waits).join()).toMatch(
          /cannot switch builds yet.*not recorded the values of FEE/,
        )
    }, soon)
    await waiting.end("SIGTERM")
    await archive.start()
    await expectWhole(archive, archive.expected.killed)
  })

  it.each(versionsOf("signed"))("open the signed groups of a killed %s whole", async (version) => {
    await using archive = new Archive(version, "signed")
    const { killed, manifest = {} } = archive.expected
    await archive.startCluster(manifest)
    await archive.start()
    await expectWhole(archive, killed)
    if (LINKED.includes(version)) {
      await expectWorkToGoOn(archive, killed)
      await expectBalance(archive, "Bank", "payee", 7)
      for (const name of ["Shop", "Bank"]) await expectBalance(archive, name, "once", 1)
    }
    expect(await archive.findDamage()).toEqual([])
    await expectSameAfterRestart(archive)
  })

  it.each(LINKED)("restore the backup of %s, and import its export if it has one", async (version) => {
    await using archive = new Archive(version, "signed")
    const { saved = {}, manifest = {} } = archive.expected
    rmSync(archive.path("data"), { recursive: true })
    await archive.startCluster(manifest)
    await Promise.all([archive.start(), archive.run("restore", "backup").then(() => archive.run("apply"))])
    await expectWhole(archive, saved)
    await expectWorkToGoOn(archive, saved)
    expect(await archive.findDamage()).toEqual([])
    if (!classesOf(archive).since("0.2.0")) return

    // `expectWhole` has changed every actor, so only the import can bring the saved states back.
    await archive.run("import", "export.jsonl", "--overwrite")
    for (const [name, { states }] of Object.entries(saved)) {
      const { unused: _, ...exported } = states // a query creates no actor
      expect({ name, states: await archive.read(name, Object.keys(exported)) }).toEqual({
        name,
        states: exported,
      })
    }
  })
})

/** Repeats the calls of the release's client, compares each class with what it saw, and then changes each actor. */
async function expectWhole(archive: Archive, all: Record<string, Seen>): Promise<void> {
  expect(new Set(Object.keys(all))).toEqual(new Set(archive.classes.keys()))
  for (const [name, { keys, states, calls }] of Object.entries(all)) {
    const { Class, client } = archive.classes.get(name)!
    const add = (key: string, amount: number, options = {}) =>
      settle(client, client.actor(Class, key, options).add(amount, noteOf(amount)))
    const repeated = archive.remembersKeysOf(name) ? calls : []
    expect({
      name,
      keys: keys && (await listKeys(client, Class)).filter(isRecorded),
      results: await Promise.all(
        repeated.map(({ key, amount, idempotencyKey }) => add(key, amount, { idempotencyKey })),
      ),
      states: await archive.read(name, Object.keys(states)),
      balances: await Promise.all(Object.keys(states).map((key) => add(key, 5000))),
    }).toEqual({
      name,
      keys: keys?.filter(isRecorded),
      results: repeated.map(({ result }) => result),
      states,
      balances: Object.values(states).map(({ balance }) => Number(balance) + 5000),
    })
  }
}

/** Timers and messages create the other actors as soon as the replicas run. */
function isRecorded(key: string): boolean {
  return !["often", "once", "payee"].includes(key)
}

/** Cancels the first open run and completes the others. Resumes the events at their cursor, and awaits the timers. */
async function expectWorkToGoOn(archive: Archive, all: Record<string, Seen>): Promise<void> {
  const { Class: Shop, client } = archive.classes.get("Shop")!
  const runs = Object.values(all).flatMap((seen) => seen.runs)
  const [cancelled, completed] = [runs.at(0)!, runs.slice(1)]
  await client.run(cancelled.id).cancel()
  await expect(client.run(cancelled.id).result()).rejects.toMatchObject({ code: "Cancelled" })
  await expectBalance(archive, "Bank", cancelled.key, 5000)
  for (const { id, key, amount } of completed) {
    await client.actor(Shop, key).confirm()
    expect(await client.run(id).result()).toEqual([`receipt for ${amount}`, 5000 + 2 * amount])
  }

  for (const [name, { cursor = "" }] of Object.entries(all)) {
    const { Class } = archive.classes.get(name)!
    await settle(client, client.actor(Class, "news").announce(-1))
    const events: Array<unknown> = []
    for await (const { event } of client.events(Class, { after: cursor })) {
      events.push(event)
      if (event === -1) break
    }
    // Each run came with one event, and the cursor is that of the first.
    expect({ name, events }).toEqual({ name, events: [...completed.map((_, i) => i + 1), -1] })

    const rings = async () => Number((await client.actor(Class, "often").state()).balance)
    const before = await rings()
    await vi.waitFor(async () => expect(await rings()).toBeGreaterThan(before), soon)
  }
}

function expectBalance(archive: Archive, name: string, key: string, balance: number): Promise<void> {
  return vi.waitFor(
    async () => expect(await archive.read(name, [key])).toMatchObject({ [key]: { balance: `${balance}` } }),
    soon,
  )
}

/** Restarts the replicas on what today's code has added to the old data. */
async function expectSameAfterRestart(archive: Archive): Promise<void> {
  const killed = Object.entries(archive.expected.killed)
  const read = () => Promise.all(killed.map(([name, { states }]) => archive.read(name, Object.keys(states))))
  const before = await read()
  await archive.stop()
  await archive.start()
  expect(await read()).toEqual(before)
  expect(await archive.findDamage()).toEqual([])
}

/** An archive in a project that has today's package installed. */
class Archive extends Project {
  readonly expected
  /** Each class by its name, with a client of its group. */
  readonly classes = new Map<string, { readonly Class: Class; readonly client: Client }>()
  readonly #kind: Kind
  readonly #ageMs: number
  #replicas: Replicas | undefined

  constructor(version: string, kind: Kind) {
    super(PACKAGE)
    this.#kind = kind
    this.expected = unpack(this, join(ARCHIVES, `${version}-${kind}.tar.zst`))
    this.#ageMs = Date.now() - this.expected.killedAtMs
  }

  /** Starts the replicas of all groups, and connects to them once they are ready. */
  async start(): Promise<void> {
    const groups = Object.entries(classesOf(this)[this.#kind])
    const hostings = groups.flatMap(([group]) => hostingsOf(this.#kind, group))
    this.#replicas = this.startReplicas(hostings, this.#kind === "modes" ? -this.#ageMs : 0)
    await this.#replicas.ready()
    for (const [group, classes] of groups) {
      const client = await connectTo(this, this.#kind, group)
      for (const Class of classes) this.classes.set(Class.name, { Class, client })
    }
  }

  /**
   * Whether a class's idempotency keys have yet to expire. `start` sets the clock of `Primary` back to the kill. A state
   * machine reads the server's clock, so later only the repetitions in its tail test its keys.
   */
  remembersKeysOf(name: string): boolean {
    return name.startsWith("Primary") || this.#ageMs < (name.endsWith("Book") ? 3650 : 0.9) * DAY_MS
  }

  read(name: string, keys: ReadonlyArray<string>) {
    const { client, Class } = this.classes.get(name)!
    return readStates(client, Class, keys)
  }

  async findDamage(): Promise<ReadonlyArray<string>> {
    return (await this.#replicas!.reports()).flatMap(({ group, name, events }) =>
      events
        .filter(({ event }) => DAMAGE.test(event))
        .map((event) => `${group} ${name} ${JSON.stringify(event)}`),
    )
  }

  async stop(): Promise<void> {
    await this.closeClients()
    await this.#replicas?.end("SIGTERM")
  }
}
