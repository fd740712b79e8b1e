import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import {
  append as appendAs,
  type Cluster,
  type Connection,
  createGroup,
  describeGroup,
  findFreePorts,
  openConnection,
  searchLog,
  type Server,
  startCluster,
  startServer,
} from "@lockstep/nats"
import { createGroup as create } from "lockstep/admin"
import { type Entry, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { jetstreamManager } from "@nats-io/jetstream"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { DEVELOPMENT_CONFIG } from "../../src/dev-server/development.ts"
import { readFsyncSettings } from "../../src/group/settings.ts"
import { appending, following, type Log } from "../log.ts"

let cluster: Cluster
let connection: Connection
/** An extra server of the same cluster, without JetStream. */
let relay: Server
const folder = mkdtempSync(join(tmpdir(), "lockstep-cluster-"))
beforeAll(async () => {
  const write = (name: string, jetstream: string, clustered: string): string => {
    const config = DEVELOPMENT_CONFIG.replace(/^jetstream \{[^}]*\}/m, jetstream)
    writeFileSync(
      join(folder, name),
      `${config}\ncluster { name: lockstep, host: "127.0.0.1", ${clustered} }`,
    )
    return join(folder, name)
  }
  const [port = 0] = await findFreePorts(1)
  const nodes = write(
    "node.conf",
    "server_name: $NATS_NAME\njetstream { store_dir: $NATS_STORE, sync_interval: always }",
    "port: $NATS_CLUSTER_PORT, routes: [$NATS_ROUTE_0, $NATS_ROUTE_1, $NATS_ROUTE_2, $RELAY]",
  )
  relay = await startServer({ configFile: write("relay.conf", "server_name: relay", `port: ${port}`) })
  cluster = await startCluster({ configFile: nodes, env: { RELAY: `nats://127.0.0.1:${port}` } })
  connection = await openConnection({ servers: cluster.urls, name: "test" })
}, 60_000)
afterAll(async () => {
  await connection.close()
  await cluster.stop()
  await relay.stop()
  rmSync(folder, { recursive: true, force: true })
})

async function makeLog(name: string, maxBytes = 1024 ** 2): Promise<Log> {
  const group = GroupName(name)
  await createGroup(connection, {
    group,
    replicas: [ReplicaId("r0")],
    partitions: 1,
    checkpointEveryBatches: 1000,
    log: { copies: 3, maxBytes, maxEntryBytes: 64 * 1024 },
    environment: "development",
    accept: [],
  })
  const dispose = () => Promise.resolve()
  return {
    connection,
    group,
    partition: Partition(0),
    stream: `LOG_${group}_0`,
    [Symbol.asyncDispose]: dispose,
  }
}

/**
 * Returns the cluster's meta leader. Retries, because the server without JetStream may reply first and does
 * not know the leader.
 */
async function metaLeader(): Promise<string> {
  for (;;) {
    const answer = await connection.nats.request("lockstep.settings", "{}")
    const { data } = answer.json<{
      readonly data: { readonly meta_cluster?: { readonly leader?: string } }
    }>()
    if (data.meta_cluster?.leader) return data.meta_cluster.leader
  }
}

/** Returns the servers that host the log's active consumer and its spare. */
async function hostsOf({ stream }: Log): Promise<{ readonly reads?: string; readonly spare?: string }> {
  const { consumers } = await jetstreamManager(connection.nats)
  const all = await consumers.list(stream).next()
  const host = (isBound: boolean) => all.find((one) => (one.push_bound ?? false) === isBound)?.cluster?.leader
  const [reads, spare] = [host(true), host(false)]
  return { ...(reads && { reads }), ...(spare && { spare }) }
}

describe("a cluster in which one server has no JetStream", () => {
  const production = { environment: "production", accept: [] } as const

  it("passes the fsync check, which queries every other server", async () => {
    await makeLog("mixed")
    const asked = async () => (await readFsyncSettings(connection))?.map(({ server }) => server).toSorted()
    // A busy server may reply too late.
    await expect.poll(asked, { timeout: 10_000 }).toEqual(["n0", "n1", "n2"])
    expect(await describeGroup(connection, GroupName("mixed"), production)).toMatchObject({ partitions: 1 })
  })

  it("serves clients connected to that server", async () => {
    const log = await makeLog("relayed")
    await using through = await openConnection({ servers: relay.url, name: "test" })
    expect(through.nats.info?.jetstream ?? false).toBe(false)
    expect(await appending({ ...log, connection: through })("one")).toEqual({ _tag: "Appended", seq: 1 })
  })
})

describe("a log on three servers", () => {
  it("can be scaled up from a single copy", async () => {
    const given = { servers: cluster.urls, group: "copied", replicas: ["r0"] }
    const log = { copies: 1, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024 } as const
    await create({ ...given, log, environment: "development" })
    await create({ ...given, log: { ...log, copies: 3 } })
    const { streams } = await jetstreamManager(connection.nats)
    expect((await streams.info("LOG_copied_0")).config.num_replicas).toBe(3)
  })

  it("is searched from its end, without the callers' entries and no further than needed", async () => {
    const log = await makeLog("searched", 16 * 1024 ** 2)
    const call = appending(log)
    // More data than a server delivers without flow-control replies.
    for (let i = 0; i < 100; i++) {
      await appendAs(connection, { ...log, writer: { replica: ReplicaId("r0") } }, Buffer.alloc(60_000))
      await call("call")
    }
    const readFrom = async (needed: number | undefined): Promise<ReadonlyArray<number>> => {
      const begin = (seqs: Array<number> = []) => ({
        seqs,
        read: (entries: ReadonlyArray<Entry>) => void seqs.push(...entries.map(({ seq }) => seq)),
      })
      return (await searchLog(connection, log, { begin: () => begin(), neededFrom: () => needed })).reader
        .seqs
    }
    const all = Array.from({ length: 100 }, (_, i) => 2 * i + 1)
    expect(await readFrom(undefined)).toEqual(all)
    expect(await readFrom(101)).toEqual(all.slice(50))
  })

  it("is read from another copy whenever the current one is suspect", async () => {
    const log = await makeLog("suspect")
    const reader = following(log)
    await appending(log)("one")
    await expect.poll(reader.seqs).toEqual([1])
    for (let times = 0; times < 12; times++) {
      const { reads = "" } = await hostsOf(log)
      expect(reads).toMatch(/^n[012]$/)
      const attached = reader.attached.length
      reader.tail.suspect()
      reader.tail.reattach()
      await expect.poll(() => reader.attached.length).toBeGreaterThan(attached)
      expect((await hostsOf(log)).reads).not.toBe(reads)
    }
    reader.tail.close()
  })

  it("is read without waiting for an election if the delivering server dies and is not the log's leader", async () => {
    let log = await makeLog("led0")
    const leader = await metaLeader()
    const { streams } = await jetstreamManager(connection.nats)
    const isElsewhere = async ({ stream }: Log) => (await streams.info(stream)).cluster?.leader !== leader
    for (let n = 1; !(await isElsewhere(log)); n++) log = await makeLog(`led${n}`)
    // Keep the writer off the server that will die.
    const urls = cluster.urls.filter((_, node) => `n${node}` !== leader)
    await using other = await openConnection({ servers: urls, name: "other" })
    other.nats.setServers(urls)
    const reader = following({ ...log, connection: other })
    const append = appending({ ...log, connection: other })
    await append("first")
    const isReady = async () => {
      const { reads, spare } = await hostsOf(log)
      if (reads !== leader) reader.tail.reattach()
      // A second consumer on the same server is a rejected candidate, which the reader is about to delete.
      return reads === leader && spare !== undefined && spare !== leader
    }
    await expect.poll(isReady, { interval: 300, timeout: 30_000 }).toBe(true)
    const dead = cluster.servers[Number(leader.slice(1))]
    await dead?.kill("SIGKILL")
    const diedAtMs = performance.now()
    expect(await append("more")).toMatchObject({ _tag: "Appended" })
    await expect.poll(() => reader.entries.length, { interval: 20, timeout: 10_000 }).toBeGreaterThan(1)
    // Creating a new consumer would take 5 s.
    expect(performance.now() - diedAtMs).toBeLessThan(3000)
    expect(reader.away).toEqual([])
    reader.tail.close()
  }, 60_000)
})
