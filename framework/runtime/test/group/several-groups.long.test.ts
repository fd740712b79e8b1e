import { readdirSync, rmSync } from "node:fs"
import { join } from "node:path"
import { findFreePorts, openConnection } from "@lockstep/nats"
import { assignGroups } from "@lockstep/runtime"
import {
  type ActorClass,
  type ActorContext,
  type Client,
  Command,
  connect,
  type Host,
  host,
  type HostEvent,
  Replicated,
  UnknownGroup,
} from "lockstep"
import { createGroup } from "lockstep/admin"
import { develop, type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { caughtUp, HostGroup } from "../../../../test/groups/hosts.ts"
import { decodeSession } from "../../src/client/session.ts"
import { ASYNCHRONOUS, MERGING, QUORUMS, SYNCHRONOUS, tally, VOTING } from "./tally.ts"

vi.setConfig({ testTimeout: 120_000 })
const soon = { timeout: 60_000 }
const replicas = ["r0", "r1", "r2"]
const log = { copies: 1, maxBytes: 1024 ** 3, maxEntryBytes: 1024 ** 2 } as const

const [Wallet, Cart, Visit] = [tally("Wallet", VOTING), tally("Cart", MERGING), tally("Visit", QUORUMS)]
const [Payment, Mail] = [tally("Payment", SYNCHRONOUS), tally("Mail", ASYNCHRONOUS)]
const Likes = tally("Likes", MERGING, "likes")

let server: Server
beforeAll(async () => void (server = await startServer()))
afterAll(() => server.stop())

function addTo(client: Client, actors: ReadonlyArray<typeof Wallet>): Promise<ReadonlyArray<number>> {
  return Promise.all(actors.map((one) => client.actor(one, "a").add()))
}

function groupsOf({ groups }: Host): Record<string, string | undefined> {
  return Object.fromEntries(
    groups.map((one) => [
      one.group.group,
      one
        .report()
        .shapes?.map(({ type }) => type)
        .join(),
    ]),
  )
}

async function restart(shop: HostGroup, actors: ReadonlyArray<ActorClass>): Promise<void> {
  await shop.stopAll()
  await Promise.all(replicas.map((replica) => shop.start(replica, { actors })))
  await caughtUp(shop.hosts)
}

describe("one host and one client", () => {
  it("serve classes of every mode, in order, and keep their groups when the classes change", async () => {
    const actors = [Wallet, Cart, Payment, Mail, Visit, Likes]
    const events: Array<HostEvent> = []
    await using shop = await HostGroup.start(actors, {
      server,
      group: "shop",
      hosting: { onEvent: (event) => events.push(event) },
    })
    const groups = groupsOf(shop.host("r0"))
    expect(groups).toEqual({
      shop: "Wallet",
      "shop-multi-master": "Cart",
      "shop-primary-backup": "Payment",
      "shop-primary-backup-2": "Mail",
      "shop-leaderless": "Visit",
      likes: "Likes",
    })
    expect(new Set(events.map(({ group }) => group))).toEqual(new Set(Object.keys(groups)))
    expect(shop.host("r0").report()).toMatchObject({
      group: "shop",
      caughtUp: true,
      groups: { length: 6 },
      partitions: { length: 6 },
    })
    expect(readdirSync(join(shop.dataDir("r0"), "groups"))).toHaveLength(5)

    await using client = await shop.connect()
    expect(await addTo(client, [Payment, Payment, Payment, Mail, Mail])).toEqual([1, 2, 3, 1, 2])
    expect(await addTo(client, [Wallet, Cart, Likes])).toEqual([1, 1, 1])
    await client.converged()
    expect(await addTo(client, [Visit])).toEqual([1])
    expect(client.counts.commands).toBe(9)
    await expect(client.converged()).rejects.toThrow("not supported for Visit")
    await using stale = await shop.connect()
    await expect(stale.actor(tally("Cart", VOTING), "a").add()).rejects.toThrow(
      "group shop-multi-master hosts only multi-master",
    )
    await expect(stale.actor(tally("Loan", VOTING, "bnak"), "a").add()).rejects.toThrow(UnknownGroup)
    await expect(connect({ servers: server.url, group: "shpo" })).rejects.toThrow(UnknownGroup)

    await restart(shop, [Visit, Mail, Cart])
    expect(await addTo(client, [Visit, Mail, Cart])).toEqual([2, 3, 2])
    await shop.stopAll()
    await expect(shop.start("r0", { actors: [tally("Cart", VOTING)] })).rejects.toThrow(
      "a group keeps its mode",
    )
  })

  it("pass a session through a client that opens only some of its groups", async () => {
    await using dev = await develop([Cart, Likes])
    await using first = await connect({ servers: dev.servers })
    await addTo(first, [Cart])
    const single = first.session
    expect(Buffer.from(single, "base64url")[0]).toBe(1) // the format of earlier releases
    await addTo(first, [Likes])
    await using second = await connect({ servers: dev.servers, session: first.session })
    expect(second.session).toBe(first.session)
    for (const { group } of dev.hosts[0]?.groups ?? [])
      expect(decodeSession(second.session, group).size).toBe(1)
    await using third = await connect({ servers: dev.servers, session: second.session })
    expect(await addTo(third, [Cart, Likes])).toEqual([2, 2])
  })

  it("need no default group if all classes name their own, and advance each group's clock once", async () => {
    const actors = [clockIn("east"), clockIn("west")] as const
    await using dev = await develop(actors, { group: "world" })
    await expect(connect({ servers: dev.servers, group: "wrold" })).rejects.toThrow(UnknownGroup)
    await using client = await connect({ servers: dev.servers, group: "world" })
    const hoursAhead = () =>
      Promise.all(
        actors.map(async (one) =>
          Math.round(((await client.actor(one, "a").now()) - Date.now()) / 3_600_000),
        ),
      )
    for (const one of [actors[0], ...actors]) await client.actor(one, "a").now()
    dev.advance(3_600_000)
    expect(await hoursAhead()).toEqual([1, 1])
  })
})

function clockIn(group: string): ActorClass<{ now(context: ActorContext): number }> {
  @Replicated({ name: `Clock-${group}`, version: 1, mode: VOTING, group })
  class Clock {
    @Command()
    now(context: ActorContext): number {
      return context.now
    }
  }
  return Clock
}

describe("a group that records no mode", () => {
  it.each([
    ["state-machine", Wallet, Payment],
    ["primary-backup", Payment, Wallet],
    ["multi-master", Cart, Wallet],
  ])("keeps its %s classes when another mode is put first", async (group, Old, Added) => {
    await createGroup({ servers: server.url, group, replicas, log, environment: "development" })
    await using shop = await HostGroup.start([Old], { server, group })
    await using client = await shop.connect()
    expect(await addTo(client, [Old])).toEqual([1])
    await using connection = await openConnection({ servers: server.url, name: "operator" })
    const assigned = async () => (await assignGroups(connection, [Added, Old], group)).get(group)
    expect(await assigned()).toEqual([Old]) // from the replicas' reports
    await shop.stopAll()
    expect(await assigned()).toEqual([Old]) // from the log
    for (const replica of replicas) rmSync(join(shop.dataDir(replica), `${group}-${replica}.shapes`))
    await restart(shop, [Added, Old]) // from the files that every release has written
    expect(await addTo(client, [Old, Added])).toEqual([2, 1])
  })
})

describe("a replica", () => {
  it("serves its groups while it waits for a new one, and ignores groups that it does not belong to", async () => {
    const common = { servers: server.url, group: "grown", replicas, log, environment: "development" } as const
    await createGroup({ ...common, actors: [Wallet] })
    await using stack = new AsyncDisposableStack()
    const events: Array<string> = []
    const onEvent = ({ event, group }: HostEvent) => void events.push(`${event} ${group}`)
    const options = {
      ...common,
      actors: [Cart, Wallet, tally("Loan", VOTING, "bank")],
      groups: ["grown", "grown-multi-master"],
      onEvent,
    }
    const hosts = await Promise.all(
      replicas.map(async (replica) => stack.use(await host({ ...options, replica }))),
    )
    await caughtUp(hosts)
    expect(hosts[0]?.waiting).toEqual([
      { group: "grown-multi-master", reason: expect.stringContaining("UnknownGroup"), isNew: true },
    ])
    await using client = await connect({ ...common, limits: { deadlineMs: 60_000 } })
    expect(await addTo(client, [Wallet])).toEqual([1])
    await createGroup({ ...common, group: "grown-multi-master", actors: [Cart] })
    expect(await addTo(client, [Cart])).toEqual([1])
    await expect.poll(() => hosts.flatMap(({ waiting }) => waiting), soon).toEqual([])
    expect(events).toEqual(
      expect.arrayContaining(["group-waits grown-multi-master", "group-joined grown-multi-master"]),
    )
    await expect(host({ ...options, replica: "r0", groups: ["bnak"] })).rejects.toThrow("has nothing to host")
  })

  it("and a caller find the groups without a log while JetStream is down", async () => {
    const actors = [Wallet, Cart, tally("Stars", MERGING, "stars")] as const
    await using shop = await HostGroup.start(actors, { server, group: "outage" })
    await using before = await shop.connect()
    await addTo(before, actors)
    await before.converged()
    await shop.stopAll()
    // JetStream is enabled in this cluster, but its only server waits for a majority.
    const [port, other] = await findFreePorts(2)
    const config = `server_name: alone\ncluster { name: lockstep-development, listen: "127.0.0.1:${port}", routes: ["nats://127.0.0.1:${other}"] }`
    await using alone = await startServer({ config })
    const options = { servers: alone.url, group: "outage" }
    await using stack = new AsyncDisposableStack()
    const starting = replicas.map((replica) =>
      host({ ...options, actors, replica, dataDir: shop.dataDir(replica) }),
    )
    const hosts = (await Promise.all(starting)).map((one) => stack.use(one))
    expect(hosts[0]).toMatchObject({
      caughtUp: false,
      live: true,
      waiting: [{ group: "outage", isNew: false }],
    })
    await using client = await connect(options)
    expect(await addTo(client, actors.slice(1))).toEqual([2, 2])
    await using impatient = await connect({ ...options, limits: { deadlineMs: 500 } })
    await expect(addTo(impatient, [Wallet])).rejects.toMatchObject({ name: "Overloaded", tookEffect: "no" })
  })
})
