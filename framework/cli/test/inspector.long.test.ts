import { mkdtempSync, readdirSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { encode, GroupName, Partition } from "@lockstep/core"
import {
  describeGroup,
  openConnection,
  readStreamState,
  type Server,
  startServer,
  streamName,
} from "@lockstep/nats"
import { type ActorCopy, type ActorInspection, openInspector } from "@lockstep/operator/readers"
import {
  type ActorClass,
  type ActorContext,
  Command,
  connect,
  crdt,
  EWFlag,
  type Host,
  host,
  type HostEvent,
  lastWriteWins,
  leaderless,
  LWWRegister,
  multiMaster,
  MVRegister,
  ORMap,
  ORSet,
  PNCounter,
  primaryBackup,
  Replicated,
  stateMachine,
  Table,
  type TableKey,
} from "lockstep"
import { YDoc } from "lockstep/yjs"
import { afterAll, assert, beforeAll, describe, expect, it } from "vitest"
import { formatActor } from "../src/inspect/terminal.ts"

const POLL = { timeout: 30_000, interval: 50 }
const VOTING = stateMachine({ faults: 1, faultModel: "byzantine" })
const dataRoot = mkdtempSync(join(tmpdir(), "lockstep-inspect-"))
let server: Server

beforeAll(async () => void (server = await startServer()))
afterAll(async () => {
  await server.stop()
  rmSync(dataRoot, { recursive: true, force: true })
})

/** Runs a group's replicas in this process. `classOf` returns the class that a replica runs. */
async function startGroup(
  group: string,
  classOf: (replica: string) => ActorClass,
  { count = 3, partitions = 1, checkpointEveryBatches = 1000, options = {} } = {},
) {
  const replicas = Array.from({ length: count }, (_, i) => `r${i}`)
  const [hosts, events] = [new Map<string, Host>(), Array<HostEvent>()]
  const start = async (replica: string, actorClass = classOf(replica)): Promise<void> => {
    const running = await host({
      servers: server.url,
      group,
      replica,
      actors: [actorClass],
      determinism: "guarded",
      build: "one",
      dataDir: join(dataRoot, group, replica),
      create: { replicas, partitions, checkpointEveryBatches },
      drainMs: 200,
      onEvent: (event) => events.push(event),
      ...options,
    })
    hosts.set(replica, running)
  }
  for (const replica of replicas) await start(replica)
  await expect.poll(() => [...hosts.values()].every(({ caughtUp }) => caughtUp), POLL).toBe(true)
  const client = await connect({ servers: server.url, group, limits: { deadlineMs: POLL.timeout } })
  const inspector = await openInspector({ servers: server.url, group, patienceMs: POLL.timeout })
  const dispose = async (): Promise<void> => {
    await Promise.all([client.close(), inspector[Symbol.asyncDispose]()])
    await Promise.all([...hosts.values()].map((one) => one.drain()))
  }
  const stop = async (replica: string): Promise<void> => await hosts.get(replica)?.drain()
  return { hosts, events, client, inspector, start, stop, [Symbol.asyncDispose]: dispose }
}

const copiesOf = ({ replicas }: ActorInspection): ReadonlyArray<ActorCopy> =>
  replicas.filter((one) => "bytes" in one)

let constructed = 0

function alarmOf(mode: Parameters<typeof Replicated>[0]["mode"]) {
  @Replicated({ name: "Alarm", version: 1, mode, messaging: true })
  class Alarm {
    wakes = new Map<string, Date>()
    total = 0n
    constructor() {
      constructed++
    }
    @Command() set(name: string, context: ActorContext): void {
      this.wakes.set(name, new Date(0))
      this.total++
      context.send(Alarm, context.key, { after: "1h", name }).ring(name)
      context.emit({ type: "set", name })
    }
    @Command() ring(name: string): void {
      this.wakes.delete(name)
    }
    @Command() close(context: ActorContext): void {
      context.delete()
    }
  }
  return Alarm
}

/** A class whose results and state depend on `percent`, which replicas of one build can be given differently. */
function cartOf(percent: number) {
  @Replicated({ name: "Cart", version: 1, mode: VOTING })
  class Cart {
    lines = new Map<string, { cents: number; taxCents: number }>()
    calls = 0
    @Command() add(item: string, cents: number): number {
      const taxCents = (cents * percent) / 100
      this.lines.set(item, { cents, taxCents })
      return cents + taxCents
    }
    @Command() note(item: string, cents: number): void {
      this.add(item, cents)
    }
    @Command() count(): number {
      return ++this.calls
    }
  }
  return Cart
}

const [Cart, WrongCart] = [cartOf(19), cartOf(21)]
const withLiar = (replica: string): ActorClass => (replica === "r2" ? WrongCart : Cart)
const TAX_DIFFERENCE = {
  path: 'lines.get("tea").taxCents',
  values: [
    { replicas: ["r0", "r1"], text: "19" },
    { replicas: ["r2"], text: "21" },
  ],
}

describe("inspecting an actor", { timeout: 120_000 }, () => {
  it.each([
    ["voting", VOTING],
    ["primary", primaryBackup({ replication: "semi-synchronous", replicas: 3, acknowledgements: 1 })],
  ])("shows its fields, timers and events in the group %s, and creates nothing", async (name, mode) => {
    const Alarm = alarmOf(mode)
    await using group = await startGroup(name, () => Alarm, { partitions: 2 })
    const { client, inspector, hosts } = group
    for (const key of ["ada", "bo", "ben", "gone"]) await client.actor(Alarm, key).set(`wake ${key}`)
    await client.actor(Alarm, "gone").close()
    // The number of actors does not show that a replica has caught up, because a deletion lowers it.
    const positions = () =>
      [...hosts.values()].map(({ status }) => status.map((one) => one.term?.committed ?? one.applied).join())
    await expect.poll(() => new Set(positions()).size, POLL).toBe(1)
    const actors = () =>
      [...hosts.values()].map(({ status }) => status.reduce((sum, one) => sum + one.actors, 0))
    expect(actors()).toEqual([3, 3, 3])
    const before = constructed
    const ada = await inspector.actor("Alarm", "ada")
    expect(ada.verdict).toBe("equal")
    expect(ada.replicas).toEqual(
      ["r0", "r1", "r2"].map((replica) => ({
        replica,
        status: "present",
        position: expect.any(Number),
        version: 1,
        fields: {
          wakes: { $map: [["wake ada", { $date: "1970-01-01T00:00:00.000Z" }]] },
          total: { $bigint: "1" },
        },
        bytes: expect.any(Number),
        truncated: [],
        timers: [{ name: "wake ada", method: "ring", args: ["wake ada"], dueMs: expect.any(Number) }],
        events: [
          {
            number: expect.any(Number),
            name: "set",
            data: { type: "set", name: "wake ada" },
            timeMs: expect.any(Number),
          },
        ],
      })),
    )
    for (const key of ["never", "gone"])
      expect((await inspector.actor("Alarm", key)).summary).toMatch(
        /^The actor does not exist on r0, r1, r2 at/,
      )
    expect(await inspector.keys("Alarm")).toEqual({ keys: ["ada", "ben", "bo"], hasMore: false, total: 3 })
    expect(await inspector.keys("Alarm", { prefix: "b", limit: 1 })).toEqual({
      keys: ["ben"],
      hasMore: true,
      total: 2,
    })
    expect(await inspector.keys("Alarm", { after: "ben" })).toMatchObject({ keys: ["bo"], hasMore: false })
    expect((await inspector.actor("Other", "ada")).replicas[0]).toMatchObject({ detail: "has no such class" })
    expect({ constructed, actors: actors() }).toEqual({ constructed: before, actors: [3, 3, 3] })
  })

  it("shows the values of CRDT fields and of a Yjs document", async () => {
    @Replicated({ name: "Board", version: 1, mode: multiMaster({ conflicts: crdt(), replicas: 3 }) })
    class Board {
      readonly visits = new PNCounter()
      readonly isOpen = new EWFlag()
      readonly title = new LWWRegister<string>()
      readonly owner = new MVRegister<string>()
      readonly tags = new ORSet<string>()
      readonly votes = new ORMap<string, PNCounter>(() => new PNCounter())
      readonly page = new YDoc()
      @Command() fill(): void {
        this.visits.add(2)
        this.isOpen.enable()
        this.title.set("Plan")
        this.owner.set("ada")
        this.tags.add("new")
        this.votes.at("tea").add(3)
        this.page.doc.getText("body").insert(0, "Hello")
        this.page.doc.getMap("meta").set("draft", true)
        this.page.doc.getArray("list").push([1, 2])
      }
    }
    await using group = await startGroup("sites", () => Board)
    await group.client.actor(Board, "a").fill()
    await expect.poll(async () => (await group.inspector.actor("Board", "a")).verdict, POLL).toBe("equal")
    expect(copiesOf(await group.inspector.actor("Board", "a"))[2]?.fields).toEqual({
      isOpen: true,
      owner: ["ada"],
      page: { body: "Hello", list: [1, 2], meta: { draft: true } },
      tags: { $set: ["new"] },
      title: "Plan",
      visits: 2,
      votes: { $map: [["tea", 3]] },
    })
    expect((await group.inspector.keys("Board")).keys).toEqual(["a"])
  })

  it("reads a leaderless actor from its owners, and names a replica that is not running", async () => {
    @Replicated({
      name: "Note",
      version: 1,
      mode: leaderless({ n: 3, r: 2, w: 3, conflicts: lastWriteWins() }),
    })
    class Note {
      text = ""
      @Command() write(text: string): void {
        this.text = text
      }
    }
    await using group = await startGroup("ring", () => Note, { count: 4 })
    const keys = Array.from({ length: 20 }, (_, i) => `k${i}`).toSorted()
    await Promise.all(keys.map((key) => group.client.actor(Note, key).write(`\u001B[2J${key}`)))
    const note = await group.inspector.actor("Note", "k1")
    expect(copiesOf(note).map(({ fields }) => fields)).toEqual([0, 1, 2].map(() => ({ text: "\u001B[2Jk1" })))
    expect(formatActor(note).join("\n")).toMatch(/r\d is not one of the actor's replicas\./)
    expect((await group.inspector.keys("Note")).keys).toEqual(keys)
    await group.stop("r3")
    expect((await group.inspector.actor("Note", "k1")).replicas[3]).toEqual({
      replica: "r3",
      status: "silent",
      detail: "is not running",
    })
  })

  it("reads an evicted actor without loading it or writing to the log, and cuts a large one", async () => {
    const options = { actorBytesMax: 1 }
    await using group = await startGroup("evicting", () => Cart, { checkpointEveryBatches: 2, options })
    await using connection = await openConnection({ servers: server.url, name: "test" })
    const { client, inspector, hosts } = group
    await client.actor(Cart, "idle").add("tea", 100)
    for (const letter of ["x", "y"]) await client.actor(Cart, "large").add(letter.repeat(300_000), 100)
    for (let i = 0; i < 3; i++) await client.actor(Cart, "busy").count()
    const resident = () => [...hosts.values()].map(({ status }) => status[0]?.resident)
    await expect.poll(resident, POLL).toEqual([0, 0, 0])
    await expect.poll(() => hosts.get("r0")?.status[0]?.durable, POLL).toBeGreaterThan(0)
    await sleep(300) // for the last attestations
    const lastSeq = async () =>
      (await readStreamState(connection, streamName(GroupName("evicting"), Partition(0))))?.lastSeq
    const before = await lastSeq()
    const [idle, large] = [await inspector.actor("Cart", "idle"), await inspector.actor("Cart", "large")]
    expect(copiesOf(idle)[0]?.fields).toEqual({
      lines: { $map: [["tea", { cents: 100, taxCents: 19 }]] },
      calls: 0,
    })
    expect(copiesOf(large)[0]).toMatchObject({
      fields: { lines: { $map: [["x".repeat(300_000), { cents: 100, taxCents: 19 }]] }, calls: 0 },
      truncated: [
        expect.stringMatching(/^The field lines has 600\d{3} bytes\. Only its beginning is shown\.$/),
      ],
    })
    expect({ resident: resident(), lastSeq: await lastSeq() }).toEqual({
      resident: [0, 0, 0],
      lastSeq: before,
    })
  })
})

describe("the evidence of a dissent", { timeout: 120_000 }, () => {
  it("shows the command, the answers and the differing field of an actor that is under load", async () => {
    await using group = await startGroup("busy", withLiar, { checkpointEveryBatches: 1_000_000 })
    const { client, inspector } = group
    const [cart, load] = [client.actor(Cart, "ada"), new AbortController()]
    const loops = [0, 1, 2].map(async (delayMs) => {
      while (!load.signal.aborted) await cart.count().then(() => sleep(delayMs))
    })
    try {
      for (let i = 0; i < 3; i++) expect((await inspector.actor("Cart", "ada")).verdict).not.toBe("diverged")
      expect(await cart.add("tea", 100)).toBe(119)
      await expect.poll(async () => (await inspector.dissents()).dissents, POLL).toHaveLength(1)
      const [listed] = (await inspector.dissents()).dissents
      assert(listed !== undefined)
      await expect
        .poll(() => inspector.dissent(listed), POLL)
        .toMatchObject({
          kind: "answers",
          isConfirmed: true,
          call: 'Cart("ada").add',
          commands: [
            {
              method: "add",
              args: ["tea", 100],
              answers: [
                { replicas: ["r0", "r1"], text: "119" },
                { replicas: ["r2"], text: "121" },
              ],
            },
          ],
          actors: [{ key: "ada", verdict: "diverged", differences: [TAX_DIFFERENCE] }],
        })
      await expect
        .poll(async () => (await inspector.actor("Cart", "ada")).differences, POLL)
        .toEqual([TAX_DIFFERENCE])
    } finally {
      load.abort()
      await Promise.all(loops)
    }
  })

  it("names the actor whose state diverges with equal answers, and outlasts the repair and a restart", async () => {
    await using group = await startGroup("silent", withLiar, { checkpointEveryBatches: 4 })
    const { client, inspector, events } = group
    await client.actor(Cart, "ada").note("tea", 100)
    for (let i = 0; i < 3; i++) await client.actor(Cart, `other${i}`).count()
    await expect.poll(() => events.map(({ event }) => event), POLL).toContain("rejoining")
    const latest = async () => {
      const [listed] = (await inspector.dissents()).dissents
      return listed && (await inspector.dissent(listed))
    }
    const evidence = {
      kind: "checkpoint",
      isConfirmed: true,
      actors: [{ key: "ada", verdict: "diverged", differences: [TAX_DIFFERENCE] }],
      notes: ["The state of r2 differs from the state that a quorum has attested."],
    }
    await expect.poll(latest, POLL).toMatchObject(evidence)
    await group.stop("r2")
    rmSync(join(dataRoot, "silent/r2/silent-0-r2.sqlite"))
    await group.start("r2", Cart)
    await expect
      .poll(async () => (await inspector.actor("Cart", "ada")).summary, POLL)
      .toMatch(/r0, r1, r2 are equal/)
    expect(await latest()).toMatchObject(evidence)
  })

  it("is kept when no quorum agrees, and stays small under a flood of false notices", async () => {
    await using group = await startGroup("split", (replica) => cartOf(Number(replica.slice(1))))
    await using connection = await openConnection({ servers: server.url, name: "test" })
    const { client, inspector } = group
    await expect(client.actor(Cart, "ada").add("tea", 100)).rejects.toMatchObject({ _tag: "Diverged" })
    const answers = async () => {
      const [listed] = (await inspector.dissents()).dissents.slice(-1)
      return listed && (await inspector.dissent(listed))?.commands[0]
    }
    await expect
      .poll(async () => (await answers())?.answers.map(({ text }) => text), POLL)
      .toEqual(["100", "101", "102"])
    const caller = (await answers())?.caller
    for (let i = 0; i < 40; i++) await client.actor(Cart, "bo").count()
    const { group: name } = await describeGroup(connection, GroupName("split"))
    for (let i = 0; i < 5000; i++) {
      const notice = encode({ client: caller, seq: 10 + (i % 60), calls: [0], votes: new Map() })
      connection.publish(
        `dissent.${name}.evidence-0`,
        i % 7 === 6 ? notice.subarray(0, i % notice.length) : notice,
      )
    }
    await connection.flush()
    expect(await client.actor(Cart, "bo").count()).toBe(41)
    const { dissents } = await inspector.dissents()
    expect(dissents.filter(({ isConfirmed }) => isConfirmed)).toMatchObject([{ call: 'Cart("ada").add' }])
    expect(dissents.length).toBeGreaterThan(1)
    expect(
      readdirSync(join(dataRoot, "split/r0")).filter((file) => file.includes("dissent")).length,
    ).toBeLessThanOrEqual(16)
  })
})

/** Its entries depend on `percent`. With 20,000 of them, the evidence of a dissent holds only a small part. */
function stockOf(mode: Parameters<typeof Replicated>[0]["mode"], percent = 19) {
  @Replicated({ name: "Stock", version: 1, mode })
  class Stock {
    name = "north"
    items = new Table<number, { tax: number }>()
    notes = new Table<[string, number], string>()
    @Command() fill(count: number): void {
      for (let i = 0; i < count; i++) this.items.set(i, { tax: 0 })
    }
    @Command() tax(item: number): number {
      this.items.set(item, { tax: percent })
      return percent
    }
    @Command() append(): number {
      return this.tax(this.items.size + percent)
    }
    @Command() taxSilently(): void {
      this.tax(this.items.size / 2)
    }
    @Command() note(count: number, length: number): void {
      for (let i = 0; i < count; i++) this.notes.set(["a", i], "x".repeat(length))
    }
  }
  return Stock
}

describe("a table", { timeout: 120_000 }, () => {
  const Stock = stockOf(VOTING)
  const withWrongTax = (replica: string): ActorClass => (replica === "r2" ? stockOf(VOTING, 21) : Stock)
  const differenceAt = (path: string, common: string, own: string) => ({
    path,
    values: [
      { replicas: ["r0", "r1"], text: common },
      { replicas: ["r2"], text: own },
    ],
  })

  it.each([
    ["voting-table", VOTING],
    ["primary-table", primaryBackup({ replication: "synchronous", replicas: 3 })],
  ])("is shown page by page in the group %s", async (name, mode) => {
    const Own = stockOf(mode)
    const settings = { partitions: 2, checkpointEveryBatches: 2, options: { actorBytesMax: 1 } }
    await using group = await startGroup(name, () => Own, settings)
    const { client, inspector, hosts } = group
    await client.actor(Own, "a").fill(20_000)
    await client.actor(Own, "a").note(30, 60_000)
    const read = async (table?: Parameters<typeof inspector.actor>[2]) =>
      copiesOf(await inspector.actor("Stock", "a", table))[2]
    await expect.poll(async () => (await read())?.tables?.["notes"]?.size, POLL).toBe(30)
    const entries = (from: number) => Array.from({ length: 20 }, (_, i) => [from + i, { tax: 0 }])
    const first = await read()
    expect(first?.fields).toEqual({ name: "north" })
    expect(first?.tables?.["items"]).toEqual({ size: 20_000, entries: entries(0), hasMore: true })
    expect((await read({ name: "items", after: 19_979 }))?.tables?.["items"]).toEqual({
      size: 20_000,
      entries: entries(19_980),
      hasMore: false,
    })
    const notes: Array<readonly [TableKey, unknown]> = []
    for (let hasMore = true; hasMore;) {
      const page = (await read({ name: "notes", after: notes.at(-1)?.[0] }))?.tables?.["notes"]
      assert(page !== undefined && page.entries.length < 10)
      notes.push(...page.entries)
      hasMore = page.hasMore
    }
    expect(notes).toEqual(Array.from({ length: 30 }, (_, i) => [["a", i], "x".repeat(60_000)]))
    expect((await inspector.keys("Stock")).keys).toEqual(["a"])
    for (const { status } of hosts.values()) expect(status.reduce((sum, one) => sum + one.actors, 0)).toBe(1)
  })

  it("shows the entries in which a call has made it differ", async () => {
    await using group = await startGroup("taxed", withWrongTax, { checkpointEveryBatches: 1_000_000 })
    const { client, inspector } = group
    const latest = async () => {
      const [listed] = (await inspector.dissents()).dissents
      return listed && (await inspector.dissent(listed))?.actors
    }
    for (const key of ["a", "b"]) await client.actor(Stock, key).fill(20_000)
    await client.actor(Stock, "a").tax(12_345)
    const taxed = { verdict: "diverged", differences: [differenceAt("items.get(12345).tax", "19", "21")] }
    await expect.poll(latest, POLL).toMatchObject([taxed])
    expect(await inspector.actor("Stock", "a", { name: "items", after: 12_340 })).toMatchObject(taxed)
    await client.actor(Stock, "b").append()
    const differences = [
      differenceAt("items.get(20019)", "{ tax: 19 }", "(missing)"),
      differenceAt("items.get(20021)", "(missing)", "{ tax: 21 }"),
    ]
    await expect.poll(latest, POLL).toMatchObject([{ key: "b", differences }])
  })

  it("is reported under its actor if only one of its pages differs in a checkpoint", async () => {
    await using group = await startGroup("paged", withWrongTax, { checkpointEveryBatches: 4 })
    const { client, inspector } = group
    await client.actor(Stock, "a").fill(20_000)
    await client.actor(Stock, "a").taxSilently()
    for (let i = 0; i < 4; i++) await client.actor(Stock, "other").fill(1)
    const latest = async () => {
      const [listed] = (await inspector.dissents()).dissents
      return listed && (await inspector.dissent(listed))
    }
    const differences = [differenceAt("items.get(10000).tax", "19", "21")]
    await expect.poll(latest, POLL).toMatchObject({
      kind: "checkpoint",
      actors: [{ type: "Stock", key: "a", verdict: "diverged", differences }],
      notes: ["The state of r2 differs from the state that a quorum has attested."],
    })
  })
})
