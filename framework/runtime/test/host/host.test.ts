import { mkdtempDisposableSync } from "node:fs"
import { tmpdir } from "node:os"
import {
  connect,
  DefinitionError,
  GroupMismatch,
  type Host,
  host,
  type HostEvent,
  type HostOptions,
  LogUnavailable,
  UnknownGroup,
  UnsafeSetting,
} from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { openConnection } from "@lockstep/nats"
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from "vitest"
import { actors, Counter, LyingCounter, Purse, Wide } from "../actors.ts"
import { caughtUp, equal } from "../../../../test/groups/hosts.ts"
import { rejection } from "../rejection.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const soon = { timeout: 60_000 }
const replicas = ["r0", "r1", "r2"]

let server: Server
let group = "g0"
beforeAll(async () => {
  server = await startServer()
})
beforeEach(() => {
  group = `g${Number(group.slice(1)) + 1}`
})
afterAll(() => server.stop())

/** Starts a replica of this test's group, which must exist. */
function join(replica: string, options: Partial<HostOptions> = {}): Promise<Host> {
  return host({ servers: server.url, group, actors, replica, determinism: "guarded", ...options })
}

/** Starts a replica of this test's group, and creates the group if needed. */
function start(replica: string, options: Partial<HostOptions> = {}): Promise<Host> {
  return join(replica, { create: { replicas, partitions: 2 }, ...options })
}

describe("a host", () => {
  it("creates the group concurrently with its peers, or finds the existing group", async () => {
    await using stack = new AsyncDisposableStack()
    const hosts = await Promise.all(replicas.map((replica) => start(replica)))
    for (const running of hosts) stack.use(running)
    const [first, ...others] = hosts.map((running) => running.group)
    expect(first).toMatchObject({ group, replicas, partitions: 2 })
    for (const other of others) expect(other).toEqual(first)
    await using found = await join("r1")
    expect(found.group).toEqual(first)
  })

  it("emits events when it attaches, when it catches up and when an actor throws", async () => {
    const events: Array<HostEvent> = []
    await using r0 = await start("r0", { onEvent: (event) => events.push(event) })
    await using r1 = await start("r1")
    await caughtUp([r0, r1])
    expect(events).toContainEqual({ event: "attached", partition: 1, firstSeq: 0, lastSeq: 0 })
    expect(events).toContainEqual({ event: "caught-up", partition: 1, seq: 0, executed: 0 })
    await using client = await connect({ servers: server.url, group })
    await rejection(client.actor(Purse, "p").stumble())
    await expect
      .poll(() => events.at(-1), soon)
      .toMatchObject({
        event: "actor-threw",
        target: "test/Purse/stumble",
        error: expect.stringMatching(/^RangeError: a secret of the actor's\n/),
      })
  })

  it("that starts late replays the log, matches its peers, and then votes", async () => {
    await using r0 = await start("r0")
    await using r1 = await start("r1")
    await using client = await connect({ servers: server.url, group })
    const add = (i: number) => client.actor(Counter, `c${i % 7}`).add(i)
    await Promise.all(Array.from({ length: 100 }, (_, i) => add(i)))
    await using r2 = await start("r2")
    await caughtUp([r2])
    await equal([r0, r1, r2])
    await r0.drain()
    expect(await client.actor(Counter, "c0").read()).toBe(735)
    expect(client.counts.strangers).toBe(0)
  })

  it("drains idempotently, and its peers keep serving", async () => {
    await using stack = new AsyncDisposableStack()
    const hosts = await Promise.all(replicas.map((replica) => start(replica)))
    for (const running of hosts) stack.use(running)
    await using client = await connect({ servers: server.url, group })
    await hosts[1]?.drain()
    await hosts[1]?.drain()
    expect(await client.actor(Counter, "c").add(1)).toBe(1)
    expect(hosts[1]?.status.map(({ executed }) => executed)).toEqual([0, 0])
  })

  it("halts with a reason if its log was deleted and recreated", async () => {
    const events: Array<HostEvent> = []
    await using r0 = await start("r0", { onEvent: (event) => events.push(event) })
    await using connection = await openConnection({ servers: server.url, name: "vandal" })
    await caughtUp([r0])
    await expect.poll(() => r0.status[1]?.applied, soon).toBe(1) // the partition's secret
    await connection.nats.request(`$JS.API.STREAM.DELETE.LOG_${group}_1`)
    await using r1 = await start("r1")
    await expect.poll(() => r0.live, soon).toBe(false)
    expect(r1.live).toBe(true)
    expect(r0.status.map(({ halted }) => halted?.reason)).toEqual([undefined, "log-recreated"])
    const halted = events.filter(({ event }) => event === "halted")
    expect(halted).toMatchObject([{ partition: 1, reason: "log-recreated", applied: 1 }])
  })
})

describe("a host is rejected", () => {
  it.each<readonly [why: string, options: Partial<HostOptions>, kind: unknown, complaint: RegExp]>([
    ["without actors", { actors: [] }, TypeError, /`actors` must contain at least one actor class/],
    [
      "if it is not in the group that it creates",
      { replica: "r9" },
      TypeError,
      /r9 is not in `create\.replicas` \(r0, r1, r2\)/,
    ],
    [
      "with a duplicate name",
      { create: { replicas: ["r0", "r0"] } },
      TypeError,
      /names must be unique.* r0, r0/,
    ],
    ["with an invalid name", { replica: "r 0" }, TypeError, /Invalid replica id "r 0"\. Use 1 to 64 letters/],
    ["with two classes of one name", { actors: [Counter, LyingCounter] }, DefinitionError, /already used by/],
    [
      "with an undecorated class",
      { actors: [Map] },
      DefinitionError,
      /Map: the class has no @Replicated decorator/,
    ],
  ])("%s, and creates nothing", async (_, options, kind, complaint) => {
    const error = await rejection(start("r0", options))
    expect(error).toBeInstanceOf(kind)
    expect(error.message).toMatch(complaint)
    await expect(connect({ servers: server.url, group })).rejects.toBeInstanceOf(UnknownGroup)
  })

  it("with a class that needs more replicas than the group has", async () => {
    const error = await rejection(start("r0", { actors: [Counter, Wide] }))
    expect(error).toBeInstanceOf(DefinitionError)
    expect(error.message).toMatch(
      /^Wide: the class's replication mode needs 5 replicas, but group g\d+ has only 3\./,
    )
  })

  it("if the group differs or does not exist", async () => {
    await expect(join("r0")).rejects.toBeInstanceOf(UnknownGroup)
    await using r0 = await start("r0")
    expect(r0.group).toMatchObject({ replicas, partitions: 2 })
    const wrong: ReadonlyArray<readonly [find: () => Promise<Host>, complaint: RegExp]> = [
      [() => start("r0", { create: { replicas: ["r0", "r1"] } }), /replicas r0,r1,r2, but r0,r1 was/],
      [() => start("r0", { create: { replicas, partitions: 3 } }), /partitions 2, but 3 was requested/],
      [
        () => join("r9"),
        /exists with replicas r0,r1,r2, but r9 was requested: set `replica` to one of the group's existing replica names, or set `standby: true`/,
      ],
    ]
    for (const [find, complaint] of wrong) {
      const error = await rejection(find())
      expect(error).toBeInstanceOf(GroupMismatch)
      expect(error.message).toMatch(complaint)
    }
  })

  it("quickly if no server is running", async () => {
    const begun = performance.now()
    await expect(start("r0", { servers: "nats://127.0.0.1:1" })).rejects.toBeInstanceOf(LogUnavailable)
    expect(performance.now() - begun).toBeLessThan(1000)
  })

  it("in production with a single log copy, unless the risk is accepted by name", async () => {
    using folder = mkdtempDisposableSync(`${tmpdir()}/lockstep-host-`)
    const production = { environment: "production", dataDir: folder.path } as const
    const error = await rejection(start("r0", production))
    expect(error).toBeInstanceOf(UnsafeSetting)
    expect(error.message).toMatch(
      /num_replicas is 1 but must be 3 or 5.*add "single-copy-log" to the `accept` option/,
    )
    await using r0 = await start("r0", { ...production, accept: ["single-copy-log"] })
    expect(r0.live).toBe(true)
  })
})

describe("replicas", () => {
  it("resume reading the log after its server is killed and restarted", async () => {
    await using stack = new AsyncDisposableStack()
    const hosts = await Promise.all(replicas.map((replica) => start(replica)))
    for (const running of hosts) stack.use(running)
    await using client = await connect({ servers: server.url, group })
    const counter = client.actor(Counter, "c")
    await counter.add(1)
    const ready = () => hosts.map((one) => one.caughtUp)
    expect(ready()).toEqual([true, true, true])
    await server.kill()
    const waiting = counter.add(1)
    // A replica that cannot read the log is not ready.
    await expect.poll(ready, { timeout: 5000 }).toEqual([false, false, false])
    await server.restart()
    expect(await waiting).toBe(2)
    await equal(hosts)
    expect(hosts.map(({ live }) => live)).toEqual([true, true, true])
  })
})
