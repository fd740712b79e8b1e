import { readFileSync } from "node:fs"
import { Epoch, ReplicaId, CORE_ENTRIES } from "@lockstep/core"
import { type Connection, logIdentityOf, openConnection, messageSignerForLog } from "@lockstep/nats"
import {
  Command,
  connect,
  host,
  type Host,
  lastWriteWins,
  leaderless,
  multiMaster,
  primaryBackup,
  Replicated,
  stateMachine,
} from "lockstep"
import { changeMembership, createGroup, handOver, truncateLogs } from "lockstep/admin"
import { assert, describe, expect, it } from "vitest"
import { walletIn } from "../../../test/conformance/wallet.ts"
import { REPLICAS, startClosed } from "./closed.ts"

const MODES = {
  stateMachine: stateMachine({ faults: 1, faultModel: "byzantine" }),
  primaryBackup: primaryBackup({ replication: "synchronous" }),
  multiMaster: multiMaster({ conflicts: lastWriteWins() }),
  leaderless: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }),
}
const GROUP = {
  replicas: REPLICAS,
  log: { copies: 1, maxBytes: 2 ** 30, maxEntryBytes: 2 ** 20 },
  environment: "development",
} as const
const LONG_TIMEOUT = { timeout: 30_000 }

async function startSigned(kind: keyof typeof MODES = "stateMachine") {
  @Replicated({ name: "Counter", version: 1, mode: MODES[kind] })
  class Counter {
    count = 0

    @Command()
    add(): number {
      return ++this.count
    }
  }
  await using stack = new AsyncDisposableStack()
  const { as, project } = stack.use(await startClosed({ groups: { open: {} } }))
  const group = await createGroup({ ...as("operator"), ...GROUP, checkpointEveryBatches: 10, signed: true })
  const hosts: Array<Host> = []
  for (const replica of REPLICAS)
    hosts.push(
      stack.use(
        await host({
          ...as(`replica-${replica}`),
          replica,
          actors: [Counter],
          dataDir: project.path(replica),
        }),
      ),
    )
  const client = stack.use(await connect({ ...as("caller-shop"), limits: { deadlineMs: 60_000 } }))
  const all = stack.move()
  return {
    as,
    hosts,
    Counter,
    counter: client.actor(Counter, "a"),
    open: async (holder: Parameters<typeof as>[0]) => all.use(await openConnection(as(holder))),
    signer: ({ key }: Connection) =>
      messageSignerForLog(key, logIdentityOf(group, 0)) ?? assert.fail("it cannot sign"),
    /** Waits until the replicas have discarded `count` malformed messages in total. */
    expectMalformed: (count: number) =>
      expect
        .poll(() => hosts.reduce((sum, { status }) => sum + (status[0]?.malformed ?? 0), 0), LONG_TIMEOUT)
        .toBe(count),
    [Symbol.asyncDispose]: () => all.disposeAsync(),
  }
}

function unsigned(bytes: Uint8Array): Uint8Array {
  return bytes.subarray(2 + (bytes[1] ?? 0) + 64)
}

async function lastBatch({ nats }: Connection): Promise<{ subject: string; bytes: Buffer }> {
  const answer = await nats.request(
    "$JS.API.STREAM.MSG.GET.LOG_main_0",
    '{"last_by_subj":"cmd.main.0.client.*"}',
    LONG_TIMEOUT,
  )
  const { subject, data } = answer.json<{ message: { subject: string; data: string } }>().message
  return { subject, bytes: Buffer.from(data, "base64") }
}

describe("a signed group", () => {
  it("reports its contract to a caller", async () => {
    await using group = await startSigned()
    await using client = await connect(group.as("caller-office"))
    await expect(async () => client.actor(walletIn(MODES.multiMaster), "a").deposit(1n)).rejects.toThrow(
      "hosts only state-machine",
    )
    expect(await client.actor(group.Counter, "a").add()).toBe(1)
  })

  it("executes neither a batch forged in another caller's name nor a replayed one", async () => {
    await using group = await startSigned()
    expect(await group.counter.add()).toBe(1)
    const { subject, bytes } = await lastBatch(await group.open("operator"))
    const office = await group.open("caller-office")
    const forged = group.signer(office).signEntry(subject.slice("cmd.main.0.".length), unsigned(bytes))
    for (const sent of [bytes, unsigned(bytes), forged]) office.publish(subject, sent)
    await group.expectMalformed(2 * 3)
    expect(await group.counter.add()).toBe(2)
  })

  it.each(["primaryBackup", "multiMaster", "leaderless"] as const)(
    "executes neither forged nor replayed requests with %s",
    async (kind) => {
      await using group = await startSigned(kind)
      const received: Array<{ subject: string; to: ReplicaId; bytes: Uint8Array }> = []
      const listeners = await Promise.all(
        REPLICAS.map(ReplicaId).map(async (to) => {
          const listener = await group.open(`replica-${to}`)
          listener.subscribe(`ask.main.0.${to}`, (subject, bytes) => received.push({ subject, to, bytes }))
          return listener
        }),
      )
      await Promise.all(listeners.map((listener) => listener.flush()))
      expect(await group.counter.add()).toBe(1)
      await Promise.all(listeners.map((listener) => listener.close()))
      expect(received.some(({ bytes }) => Buffer.from(bytes).includes("Counter"))).toBe(true)
      const office = await group.open("caller-office")
      for (const { subject, to, bytes } of received)
        for (const sent of [bytes, unsigned(bytes), group.signer(office).signRequest(to, unsigned(bytes))])
          office.publish(subject, sent)
      await group.expectMalformed(2 * received.length)
      expect(await group.counter.add()).toBe(2)
    },
  )

  it("ignores rosters that the operator has not signed, and entries injected through a reply subject", async () => {
    await using group = await startSigned()
    const [r0, operator] = [await group.open("replica-r0"), await group.open("operator")]
    const roster = CORE_ENTRIES.encode("Reconfiguration", {
      roster: {
        epoch: Epoch(2),
        voters: REPLICAS.map(ReplicaId),
        standbys: [ReplicaId("x")],
      },
    })
    for (const sent of [roster, group.signer(r0).signEntry("operator", roster)])
      operator.publish("cmd.main.0.operator", sent)
    r0.nats.publish("$JS.API.STREAM.NAMES", "", { reply: "cmd.main.0.operator" })
    await group.expectMalformed(3 * 3)
    const { rosters } = await changeMembership({
      ...group.as("operator"),
      mode: MODES.stateMachine,
      voters: REPLICAS,
      standbys: ["r3"],
    })
    expect(rosters).toMatchObject([{ epoch: 2, standbys: ["r3"] }])
    expect(await group.counter.add()).toBe(1)
  })

  it("ignores log entries that a replica redirects to another replica's vote subject", async () => {
    await using group = await startSigned()
    await group.counter.add()
    const [r0, shop] = [await group.open("replica-r0"), await group.open("caller-shop")]
    const [subject, received] = ["answer.main.r1.shop.c", new Array<string>()]
    shop.subscribe("answer.main.*.shop.c", (from) => received.push(from))
    const raw = shop.nats.subscribe(subject)
    await shop.flush()
    const config = { name: "c", deliver_subject: subject, ack_policy: "none" }
    await r0.nats.request(
      "$JS.API.CONSUMER.CREATE.LOG_main_0.c",
      JSON.stringify({ stream_name: "LOG_main_0", config }),
      LONG_TIMEOUT,
    )
    await expect.poll(() => raw.getReceived(), LONG_TIMEOUT).toBeGreaterThan(1)
    expect(received).toEqual([])
  })

  it("keeps its log if a reply subject or a consumer targets the purge or delete API", async () => {
    await using group = await startSigned()
    await group.counter.add()
    const [office, operator] = [await group.open("caller-office"), await group.open("operator")]
    for (const verb of ["PURGE", "DELETE"])
      for (const subject of ["$JS.API.STREAM.NAMES", "ask.main.0.nobody", "cmd.main.0.client.c"])
        office.nats.publish(subject, "", { reply: `$JS.API.STREAM.${verb}.LOG_main_0` })
    const r0 = await group.open("replica-r0")
    for (const name of ["PURGE", "DELETE"]) {
      const config = { name, deliver_subject: `$JS.API.STREAM.${name}.LOG_main_0`, ack_policy: "none" }
      await r0.nats.request(
        `$JS.API.CONSUMER.CREATE.LOG_main_0.${name}`,
        JSON.stringify({ stream_name: "LOG_main_0", config }),
        LONG_TIMEOUT,
      )
    }
    // The server drops those messages. Once a later one is in the log, it has handled them all.
    office.nats.publish("cmd.main.0.client.c", "")
    await group.expectMalformed(3)
    expect(await group.counter.add()).toBe(2)
    expect(
      (await operator.nats.request("$JS.API.STREAM.INFO.LOG_main_0", "", LONG_TIMEOUT)).json(),
    ).toMatchObject({ state: { first_seq: 1 } })
  })

  it("delivers no caller's replies to another caller, whatever that caller subscribes to", async () => {
    await using group = await startSigned()
    const [office, received] = [await group.open("caller-office"), new Array<string>()]
    for (const subject of [">", "vote.main.*.>", "answer.main.>", "answer.main.*.>", "answer.main.*.*.*"])
      office.subscribe(subject, (from) => received.push(from))
    await office.flush()
    await group.counter.add()
    await office.flush()
    expect(received).toEqual([])
  })

  it("serves other callers during a flood of forgeries, in bounded memory", async () => {
    await using group = await startSigned()
    const office = await group.open("caller-office")
    const forged = group.signer(office).signEntry("client.office--other", Buffer.alloc(2 ** 17))
    const beforeKb = process.resourceUsage().maxRSS
    for (let round = 1; round <= 40; round++) {
      for (let i = 0; i < 50; i++)
        for (const subject of ["cmd.main.0.client.office--1", "ask.main.0.r0"])
          office.publish(subject, forged)
      expect((await Promise.all([group.counter.add(), office.flush()]))[0]).toBe(round)
    }
    // The flood is close to a gigabyte. The server drops requests that a replica is too slow to read.
    for (const replica of group.hosts)
      await expect.poll(() => replica.status[0]?.malformed, LONG_TIMEOUT).toBeGreaterThanOrEqual(2000)
    expect(process.resourceUsage().maxRSS - beforeKb).toBeLessThan(400 * 1024)
  })

  it("lets the operator truncate the log and hand over", async () => {
    await using voting = await startSigned()
    for (let i = 0; i < 30; i++) await voting.counter.add()
    const truncate = () =>
      truncateLogs({ ...voting.as("operator"), mode: MODES.stateMachine, marginEntries: 0 })
    await expect.poll(async () => (await truncate())[0]?.firstSeq, LONG_TIMEOUT).toBeGreaterThan(10)
    await using led = await startSigned("primaryBackup")
    await led.counter.add()
    await handOver({ ...led.as("operator"), to: "r1", deadlineMs: 30_000 })
    expect(await led.counter.add()).toBe(2)
  })

  it("names the key it needs, and is never mistaken for an unsigned group", async () => {
    await using group = await startSigned()
    const operator = group.as("operator")
    await expect(connect(operator)).rejects.toThrow("the provided key belongs to operator")
    await expect(host({ ...group.as("replica-r0"), replica: "r1", actors: [group.Counter] })).rejects.toThrow(
      "Use the replica-r1 key",
    )
    const { keyFile, ...nobody } = operator
    const key = readFileSync(keyFile, "utf8").slice(0, 58)
    await expect(createGroup({ ...nobody, ...GROUP, key, signed: true })).rejects.toThrow("lockstep keys")
    expect(await createGroup({ ...operator, ...GROUP })).toHaveProperty("authority")
    expect(await createGroup({ ...operator, ...GROUP, group: "open" })).not.toHaveProperty("authority")
    await expect(createGroup({ ...operator, ...GROUP, group: "open", signed: true })).rejects.toThrow(
      "issued by nobody",
    )
    // Earlier releases reject a log without `log_id`.
    const info = await (
      await group.open("operator")
    ).nats.request("$JS.API.STREAM.INFO.LOG_main_0", "", LONG_TIMEOUT)
    expect(info.json<{ config: { metadata: object } }>().config.metadata).not.toHaveProperty("log_id")
  })
})
