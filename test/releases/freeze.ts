// Writes the archives of one release, which the tests in this folder open with today's code.
import assert from "node:assert/strict"
import { existsSync, globSync, writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import type { Client } from "lockstep"
import type * as Admin from "lockstep/admin"
import {
  ARCHIVES,
  type Class,
  type Classes,
  classesOf,
  connectTo,
  type Expected,
  hostingsOf,
} from "./archive.ts"
import { type Kind, listKeys, noteOf, pack, readStates, type Seen, writeClasses } from "./archive.ts"
import { Project, REPLICAS, type Replicas } from "./project.ts"

const USAGE = `Usage: node test/releases/freeze.ts VERSION CHECKOUT

Runs the release VERSION from CHECKOUT, a clone in which \`npm ci\` has built it. Kills its groups some calls after
a checkpoint, and writes their data to test/releases/archives/VERSION-{modes,signed}.tar.zst, beside the classes and
the state that the release's client saw. Never replaces an archive.`

/** More than the batches of a tail, so that no checkpoint falls into it. */
const CHECKPOINT_EVERY_BATCHES = 80

const MANIFEST = { group: "shop", callers: ["app"], partitions: 2 }

const KEYS = ["ada", "bob", "cleo", "dan", "eve"]

const ACTIONS = ["refuse", "throw", "overflow", "read the clock", "draw a number", "spread the context"]

/** Calls one class through the release's client, and records what it sees. */
class Caller {
  readonly group: string
  readonly Class: Class
  readonly #client: Client
  readonly #since: Classes["since"]
  readonly #seen: Seen = { states: {}, calls: [], runs: [] }
  readonly #keys = new Set(["unused"])
  #amount = 0

  constructor(client: Client, group: string, Class: Class, since: Classes["since"]) {
    ;[this.#client, this.group, this.Class, this.#since] = [client, group, Class, since]
  }

  async add(key = KEYS.at(this.#amount % KEYS.length)!): Promise<void> {
    const amount = ++this.#amount
    const idempotencyKey = `add ${amount}`
    const hasKeys = this.#since("0.0.2") && !["sites", "quorums"].includes(this.group)
    const result = await this.#actor(key, hasKeys ? { idempotencyKey } : {}).add(amount, noteOf(amount))
    if (hasKeys) this.#seen.calls.push({ key, amount, idempotencyKey, result })
  }

  /** Writes what only the log or the journal holds at the kill. A wrong replay of any of it shows in the state. */
  async writeTail(): Promise<void> {
    for (let count = 0; count < 4; count++) await this.add()
    for (const call of [this.#seen.calls[0], this.#seen.calls.at(-1)].filter((one) => one !== undefined)) {
      const { key, amount, idempotencyKey, result } = call
      assert.equal(await this.#actor(key, { idempotencyKey }).add(amount, noteOf(amount)), result)
    }
    if (!("attempt" in this.Class.prototype)) return
    for (const action of ACTIONS)
      await this.#actor(action)
        .attempt(action)
        .catch((error: Error) => assert.match(error.name, /^(ActorError|Nondeterminism)$/, error))
  }

  /** Starts a run, and waits until it needs a confirmation. */
  async openRun(receiver: Caller): Promise<void> {
    const amount = this.#seen.runs.length + 1
    const key = `order ${amount}`
    const { id } = await this.#actor(key).buy(amount)
    while ((await this.#client.run(id).status()).waitsFor[0]?.kind !== "until") await sleep(100)
    this.#seen.runs.push({ id, key, amount })
    receiver.#keys.add(key)
  }

  /** Emits the next event, and keeps the cursor of the first. */
  async announce(number: number): Promise<void> {
    await this.#actor("news").announce(number)
    for await (const { cursor } of this.#client.events(this.Class, { after: "oldest" }))
      return void (this.#seen.cursor = cursor)
  }

  /** Returns the actor that sends messages and sets timers. The state of their receivers is not recorded. */
  get sender() {
    return this.#actor("sender")
  }

  async see(): Promise<Seen> {
    if (this.group === "sites") await this.#client.converged()
    const states = await readStates(this.#client, this.Class, [...this.#keys])
    const keys = this.#since("0.1.0") ? await listKeys(this.#client, this.Class) : undefined
    const calls = this.#seen.calls.filter((_, i, all) => i === 0 || i === all.length - 1)
    return structuredClone({ ...this.#seen, states, calls, ...(keys && { keys }) })
  }

  #actor(key: string, options = {}) {
    this.#keys.add(key)
    return this.#client.actor(this.Class, key, options)
  }
}

async function freeze(version: string, checkout: string, kind: Kind): Promise<void> {
  const archive = join(ARCHIVES, `${version}-${kind}.tar.zst`)
  if (existsSync(archive)) return console.log(`${archive} exists, and stays as it is.`)
  await using project = new Project(checkout)
  writeClasses(project, version)
  const writeKeyed = classesOf(project).since("0.1.0") ? writeLinked : writeSigned
  const expected = await (kind === "modes" ? writeModes : writeKeyed)(project)
  await project.kill()
  writeFileSync(project.path("expected.json"), JSON.stringify(expected, undefined, 1))
  const files = globSync("{actors.js,expected.json,data,keys,backup,export.jsonl}", { cwd: project.folder })
  pack(project, files, archive)
  console.log(`Wrote ${archive}.`)
}

async function writeModes(project: Project): Promise<Expected> {
  await project.startServer()
  const killed: Record<string, Seen> = {}
  for (const name of Object.keys(classesOf(project).modes)) {
    await createGroup(project, "modes", name)
    const group = await startGroup(project, "modes", name)
    const [, book] = group.callers
    // The lines and the idempotency keys that no longer fit into the actor's row move to its pages.
    if (book !== undefined && ["voted", "primary"].includes(name))
      await Promise.all(Array.from({ length: 1100 }, () => book.add("busy")))
    await fill(group)
    if (["voted", "coded", "primary"].includes(name)) await truncate(project, "modes", group)
    Object.assign(killed, await endWithTail(group))
  }
  return { killedAtMs: Date.now(), killed }
}

/** Writes the signed group of 0.0.2, which has no messages and no backups. */
async function writeSigned(project: Project): Promise<Expected> {
  await project.startCluster(MANIFEST)
  await createGroup(project, "signed", "shop")
  const shop = await startGroup(project, "signed", "shop")
  await fill(shop)
  await truncate(project, "signed", shop)
  return { manifest: MANIFEST, killed: await endWithTail(shop), killedAtMs: Date.now() }
}

/** Writes two signed, linked groups with open work, both before and after their backup. */
async function writeLinked(project: Project): Promise<Expected> {
  const { since } = classesOf(project)
  // The events must outlast the archive.
  const manifest = { ...MANIFEST, links: [["shop", "bank"]], messaging: { eventRetentionMs: "36500 days" } }
  await project.startCluster(manifest)
  if (since("0.2.0")) project.changeManifest({ partitions: 1 })
  const [shop, bank] = await Promise.all([
    startGroup(project, "signed", "shop"),
    startGroup(project, "signed", "bank"),
    retry(() => project.run("apply")),
  ])
  const [buyer, banker] = [shop.callers.at(0)!, bank.callers.at(0)!]
  const openWork = async (number: number): Promise<void> => {
    await buyer.openRun(banker)
    for (const caller of [buyer, banker]) await Promise.all([caller.announce(number), caller.add()])
  }
  await openWork(0)
  project.changeManifest({ partitions: 2 })
  await project.run("apply") // splits the groups of 0.2.0 and later
  await openWork(1)
  for (const { sender, group } of [buyer, banker])
    await sender.remind(group, "often", { every: "2 seconds", name: "often" })
  const saved = { Shop: await buyer.see(), Bank: await banker.see() }
  if (since("0.2.0")) await project.run("export", "--out", "export.jsonl")
  await project.run("backup", "backup")
  await truncate(project, "signed", shop)
  if (since("0.2.0")) await truncate(project, "signed", bank) // a primary of 0.1.0 takes no checkpoint for a backup
  await openWork(2)
  for (const { sender, group } of [buyer, banker]) await sender.remind(group, "once", { after: "1 minute" })
  const killed = await endWithTail(bank)
  await buyer.sender.pay("payee", 7) // waits, because the bank is down
  return { manifest, saved, killed: { ...killed, ...(await endWithTail(shop)) }, killedAtMs: Date.now() }
}

interface Group {
  readonly name: string
  readonly replicas: Replicas
  readonly callers: ReadonlyArray<Caller>
}

/** Creates a group that takes frequent checkpoints, which no manifest can ask for. */
function createGroup(project: Project, kind: Kind, group: string): Promise<void> {
  const signed = kind === "signed"
  return retry(() =>
    adminOf(project).createGroup({
      ...operatorOf(project, kind),
      ...(signed ? { signed, partitions: MANIFEST.partitions } : { accept: ["single-copy-log"] }),
      group,
      replicas: REPLICAS,
      checkpointEveryBatches: CHECKPOINT_EVERY_BATCHES,
      log: { copies: signed ? 3 : 1, maxBytes: 64 * 2 ** 20, maxEntryBytes: 2 ** 20 },
    }),
  )
}

/** Starts a group's replicas in a process of their own. */
async function startGroup(project: Project, kind: Kind, name: string): Promise<Group> {
  const { since, [kind]: groups } = classesOf(project)
  const replicas = project.startReplicas(hostingsOf(kind, name))
  await replicas.ready()
  const client = await connectTo(project, kind, name)
  return {
    name,
    replicas,
    callers: (groups[name] ?? []).map((Class) => new Caller(client, name, Class, since)),
  }
}

/** Removes the entries before the last checkpoint, because a whole log would hide an unreadable checkpoint. */
function truncate(project: Project, kind: Kind, { name, callers }: Group): Promise<void> {
  const options = {
    ...operatorOf(project, kind),
    group: name,
    mode: callers.at(0)!.Class.mode,
    marginEntries: 0,
  }
  return retry(async () => {
    for (const { firstSeq } of await adminOf(project).truncateLogs(options))
      assert(firstSeq > 1, `A log of ${name} is still whole.`)
  })
}

function adminOf(project: Project): typeof Admin {
  return project.require(classesOf(project).since("0.3.0") ? "lockstep/admin" : "lockstep")
}

function operatorOf(project: Project, kind: Kind) {
  return {
    servers: project.servers,
    ...(kind === "signed" && { keyFile: project.path("keys/operator.key") }),
  }
}

/** Calls the group until each of its partitions has taken another checkpoint. */
async function fill({ name, replicas, callers }: Group): Promise<void> {
  const before = await checkpointsOf(replicas)
  const isPending = async () =>
    name !== "logged" && (await checkpointsOf(replicas)).some((at, i) => at === before[i])
  do for (const caller of callers) await caller.add()
  while (await isPending())
}

/** Writes a tail, kills the group's replicas, and returns what its callers saw last. */
async function endWithTail(group: Group): Promise<Record<string, Seen>> {
  const before = await checkpointsOf(group.replicas)
  const seen: Record<string, Seen> = {}
  for (const caller of group.callers) await caller.writeTail()
  for (const caller of group.callers) seen[caller.Class.name] = await caller.see()
  await sleep(1000) // a checkpoint that has begun would show by then
  assert.deepEqual(
    await checkpointsOf(group.replicas),
    before,
    `A checkpoint covers the tail of ${group.name}.`,
  )
  await group.replicas.end("SIGKILL")
  return seen
}

async function checkpointsOf(replicas: Replicas): Promise<ReadonlyArray<number>> {
  return (await replicas.reports()).flatMap(({ partitions }) => partitions.map(({ stable }) => stable))
}

async function retry(action: () => Promise<unknown>, attempts = 60): Promise<void> {
  await action().catch(async (error: unknown) => {
    if (attempts === 1) throw error
    await sleep(500)
    await retry(action, attempts - 1)
  })
}

const [version = "", checkout = ""] = process.argv.slice(2)
if (!/^\d+\.\d+\.\d+$/.test(version) || !existsSync(join(checkout, "node_modules/lockstep"))) {
  console.error(USAGE)
  process.exit(2)
}
await freeze(version, resolve(checkout), "modes")
if (version !== "0.0.1") await freeze(version, resolve(checkout), "signed")
