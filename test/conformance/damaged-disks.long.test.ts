import {
  closeSync,
  cpSync,
  openSync,
  writeSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import type { ReplicationMode } from "@lockstep/replication"
import {
  Command,
  erasureCoded,
  type HostEvent,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  Table,
} from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

const soon = { timeout: 60_000, interval: 50 }
const KEYS = Array.from({ length: 12 }, (_, i) => `card ${i}`)
// The primary gets a long lease, because the replicas of five tests share one event loop, and block each other.
const PRIMARY = primaryBackup({ replication: "synchronous", timing: { leaseMs: 5000 } })
const MODES = FOUR_MODES.map(([name, mode]) => [name, name === "primaryBackup" ? PRIMARY : mode] as const)
const CODED = stateMachine({
  faults: 1,
  faultModel: "byzantine",
  checkpoints: erasureCoded({ data: 2, parity: 1 }),
})

const DAMAGES: Readonly<Record<string, (file: string) => void>> = {
  emptied: (file) => truncateSync(file),
  "cut in half": (file) => truncateSync(file, statSync(file).size >> 1),
  "with a flipped bit": (file) => {
    const bytes = readFileSync(file)
    writeFileSync(
      file,
      bytes.map((byte, at) => (at === bytes.length >> 1 ? byte ^ 1 : byte)),
    )
  },
  overwritten: (file) => writeFileSync(file, Buffer.alloc(statSync(file).size || 1024, "garbage")),
}

function cardIn(mode: ReplicationMode) {
  @Replicated({ name: "Card", version: 1, mode })
  class Card {
    text = ""

    @Command()
    write(text: string): void {
      this.text = text
    }

    @Query()
    read(): string {
      return this.text
    }
  }
  return Card
}

function textOf(key: string): string {
  return `the text of ${key}`.padEnd(2000, ".")
}

/** Overwrites a byte of a key's text in each of a running replica's files that match, and returns their number. */
function damageText(folder: string, key: string, pattern: RegExp): number {
  const files = readdirSync(folder).filter((name) => pattern.test(name))
  return files.filter((name) => {
    const [bytes, descriptor] = [readFileSync(join(folder, name)), openSync(join(folder, name), "r+")]
    const text = `the text of ${key}.`
    for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1))
      writeSync(descriptor, "T", at)
    closeSync(descriptor)
    return bytes.includes(text)
  }).length
}

/** Starts a group whose actors are in checkpoints and stay out of memory. */
async function startFilled(mode: ReplicationMode) {
  const [Card, events] = [cardIn(mode), new Array<HostEvent & { readonly replica: string }>()]
  const group = await HostGroup.start([Card], {
    create: { checkpointEveryBatches: 5 },
    hosting: (replica) => ({
      drainMs: 200,
      actorBytesMax: 0,
      onEvent: (event) => events.push({ ...event, replica }),
    }),
  })
  const client = await group.connect()
  for (const key of KEYS) await client.actor(Card, key).write(textOf(key))
  for (let i = 0; i < 20; i++) await client.actor(Card, "filler").write(String(i))
  /** Resolves once each replica serves, and has the same state. */
  const converged = async (label: string): Promise<void> => {
    await vi.waitFor(() => {
      const statuses = group.hosts.flatMap(({ status }) => status)
      const waiting = statuses.filter(({ caughtUp, halted }) => !caughtUp || halted)
      const states = new Set(statuses.map((status) => status.stateDigest())).size
      expect({ label, waiting, states }).toEqual({ label, waiting: [], states: 1 })
    }, soon)
    if (mode.traits.decides === "primary") await group.abreast()
  }
  await converged("at the start")
  const stack = new AsyncDisposableStack()
  stack.use(group)
  stack.use(client)
  return Object.assign(stack, { group, client, Card, events, converged })
}

describe.concurrent.each([...MODES, ["erasure coding", CODED] as const])("with %s", (_, mode) => {
  it("a replica recovers from damage to any of its files", { timeout: 900_000 }, async () => {
    await using filled = await startFilled(mode)
    const { group, client, Card, events, converged } = filled
    const victim = group.backups.at(-1) ?? ""
    const [folder, image] = [group.dataDir(victim), group.dataDir("image")]
    // A copy of a running replica's folder is what a crash leaves, with the WAL.
    cpSync(folder, image, { recursive: true })
    const names = readdirSync(image)
    const kinds = ["shapes", "sqlite", "sqlite-wal", mode.uses.includes("log") ? "logs" : "group"]
    if (mode.uses.includes("journal")) kinds.push("journal", "lock")
    expect(names.map((name) => name.split(".").at(-1))).toEqual(expect.arrayContaining(kinds))

    for (const name of names)
      for (const [how, damage] of Object.entries(DAMAGES)) {
        if (statSync(join(image, name)).size === 0 && how !== "overwritten") continue
        await group.stop(victim)
        rmSync(folder, { recursive: true })
        cpSync(image, folder, { recursive: true })
        damage(join(folder, name))
        await group.start(victim)
        await converged(`${name} ${how}`)
      }
    expect(await Promise.all(KEYS.map((key) => client.actor(Card, key).read()))).toEqual(KEYS.map(textOf))
    expect(events.filter(({ event }) => /^(failed|halted|actor-threw)$/.test(event))).toEqual([])
  })
})

describe.concurrent.each(MODES)("a running replica of %s", (_, mode) => {
  it("finds and repairs damage that no call reads", { timeout: 240_000 }, async () => {
    await using filled = await startFilled(mode)
    const { group, events, converged } = filled
    const victim = group.primary ?? "r0"
    const folder = group.dataDir(victim)
    expect(damageText(folder, "card 3", /\.sqlite(-wal)?$/)).toBeGreaterThan(0)
    const segment = readdirSync(folder).find((name) => name.endsWith(".journal"))
    const hasJournal = segment !== undefined
    expect(hasJournal).toBe(mode.uses.includes("journal"))
    if (hasJournal) writeFileSync(join(folder, segment), "garbage", { flag: "r+" })
    const damagedRows = (): unknown => {
      using database = new DatabaseSync(join(folder, `main-0-${victim}.sqlite`), { readOnly: true })
      return database.prepare("SELECT id FROM row WHERE instr(bytes, CAST('The text of' AS BLOB))").all()
    }
    expect(damagedRows()).not.toEqual([])
    const reported = () => events.filter(({ event }) => /damaged|failed|rejoining|put-aside|cut/.test(event))
    await vi.waitFor(
      () => expect([damagedRows(), readdirSync(folder).filter((name) => name === segment)]).toEqual([[], []]),
      { timeout: 180_000, interval: 500 },
    )
    await group.stop(victim)
    await group.start(victim)
    await converged("after the restart")
    expect(
      reported()
        .map(({ replica, event }) => `${replica} ${event}`)
        .toSorted(),
    ).toEqual([`${victim} checkpoint-damaged`, ...(hasJournal ? [`${victim} journal-failed`] : [])])
  })

  it.each(["read", "keys"])(
    "never blames the class if %s() meets a broken database",
    { timeout: 240_000 },
    async (call) => {
      await using filled = await startFilled(mode)
      const { group, client, Card, events, converged } = filled
      // These rows push the first ones out of SQLite's cache.
      for (let i = 0; i < 60; i++)
        await client.actor(Card, `large ${i}`).write(textOf(`large ${i}`).repeat(50))
      for (let i = 0; i < 20; i++) await client.actor(Card, "filler").write(String(i))
      await converged("before the damage")
      const victim = group.primary ?? "r0"
      for (const name of readdirSync(group.dataDir(victim)).filter((one) => /\.sqlite(-wal)?$/.test(one))) {
        const file = join(group.dataDir(victim), name)
        writeFileSync(file, Buffer.alloc(statSync(file).size, "garbage"), { flag: "r+" })
      }
      const found: Array<string> = []
      if (call === "keys") for await (const key of client.keys(Card)) found.push(textOf(key))
      else for (const key of KEYS) found.push(await client.actor(Card, key).read())
      expect(found).toEqual(expect.arrayContaining(KEYS.map(textOf)))
      const rejoins = () => events.filter(({ event }) => event === "rejoining")
      await vi.waitFor(
        () => expect(rejoins()).toMatchObject([{ replica: victim, reason: "store-damaged" }]),
        soon,
      )
      await converged("after the damage")
      expect(events.filter(({ event }) => /^(failed|halted|actor-threw)$/.test(event))).toEqual([])
    },
  )
})

it.concurrent.each(MODES.slice(0, 2))(
  "a new disk joins %s while its peers have damaged rows",
  { timeout: 120_000 },
  async (_, mode) => {
    await using filled = await startFilled(mode)
    const { group, client, Card, events, converged } = filled
    for (let i = 0; i < 60; i++) await client.actor(Card, `large ${i}`).write(textOf(`large ${i}`).repeat(50))
    await converged("before the damage")
    const replaced = group.backups.at(-1) ?? ""
    await group.stop(replaced)
    rmSync(group.dataDir(replaced), { recursive: true })
    for (const [index, { replica }] of group.hosts.entries())
      expect(damageText(group.dataDir(replica), `large ${index}`, /\.sqlite(-wal)?$/)).toBeGreaterThan(0)
    await group.start(replaced)
    await vi.waitFor(
      () => expect(events).toContainEqual(expect.objectContaining({ replica: replaced, event: "installed" })),
      soon,
    )
    await vi.waitFor(() => expect(group.host(replaced).status).toMatchObject([{ caughtUp: true }]), soon)
    expect(events.filter(({ event }) => event === "checkpoint-damaged")).not.toEqual([])
    expect(events.filter(({ event }) => /^(failed|halted|rejoining)$/.test(event))).toEqual([])
  },
)

it.concurrent.each(MODES.slice(0, 2))(
  "the files of a quiet group of %s shrink after a table is cleared",
  { timeout: 120_000 },
  async (_, mode) => {
    @Replicated({ name: "Book", version: 1, mode })
    class Book {
      lines = new Table<number, string>()

      @Command()
      add(): void {
        for (let i = 0; i < 80; i++) this.lines.set(this.lines.size, ".".repeat(3900))
      }

      @Command()
      clear(): void {
        this.lines.clear()
      }
    }
    await using group = await HostGroup.start([Book], { create: { checkpointEveryBatches: 10 } })
    await using client = await group.connect()
    const sizes = () =>
      group.names.map((name) => statSync(join(group.dataDir(name), `main-0-${name}.sqlite`)).size)
    for (let i = 0; i < 22; i++) await client.actor(Book, "a").add()
    await vi.waitFor(() => expect(Math.min(...sizes())).toBeGreaterThan(4_000_000), soon)
    await client.actor(Book, "a").clear()
    await vi.waitFor(() => expect(Math.max(...sizes())).toBeLessThan(1_500_000), soon)
  },
)
