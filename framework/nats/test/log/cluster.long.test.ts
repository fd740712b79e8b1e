import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import {
  type Cluster,
  type Connection,
  createGroup,
  describeGroup,
  findFreePorts,
  openConnection,
  type Server,
  startCluster,
  startServer,
} from "@lockstep/nats"
import { createGroup as create } from "lockstep"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { jetstreamManager } from "@nats-io/jetstream"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { DEVELOPMENT_CONFIG } from "../../src/dev-server/development.ts"
import { readSyncSettings } from "../../src/group/settings.ts"
import { appending, following, type Log } from "../log.ts"

let cluster: Cluster
let connection: Connection
/** One more server of the same cluster, without JetStream. */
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

async function makeLog(name: string): Promise<Log> {
  const group = GroupName(name)
  await createGroup(connection, {
    group,
    replicas: [ReplicaId("r0")],
    partitions: 1,
    checkpointEveryBatches: 1000,
    log: { copies: 3, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024 },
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

/** The server that leads the cluster. Any may answer first, and the one without JetStream does not know. */
async function metaLeader(): Promise<string> {
  for (;;) {
    const answer = await connection.nats.request("lockstep.settings", "{}")
    const { data } = answer.json<{
      readonly data: { readonly meta_cluster?: { readonly leader?: string } }
    }>()
    if (data.meta_cluster?.leader) return data.meta_cluster.leader
  }
}

/** The servers with a consumer of the log: the one that delivers, and the one in reserve. */
async function hostsOf({ stream }: Log): Promise<{ readonly reads?: string; readonly spare?: string }> {
  const { consumers } = await jetstreamManager(connection.nats)
  const all = await consumers.list(stream).next()
  const host = (isBound: boolean) => all.find((one) => (one.push_bound ?? false) === isBound)?.cluster?.leader
  const [reads, spare] = [host(true), host(false)]
  return { ...(reads && { reads }), ...(spare && { spare }) }
}

describe("a cluster in which one server has no JetStream", () => {
  const production = { environment: "production", accept: [] } as const

  it("is safe where all others write at once, and each of them is asked", async () => {
    await makeLog("mixed")
    const asked = async () => (await readSyncSettings(connection))?.map(({ server }) => server).toSorted()
    // a busy one may answer too late
    await expect.poll(asked, { timeout: 10_000 }).toEqual(["n0", "n1", "n2"])
    expect(await describeGroup(connection, GroupName("mixed"), production)).toMatchObject({ partitions: 1 })
  })

  it("serves whoever is connected to that one", async () => {
    const log = await makeLog("relayed")
    await using through = await openConnection({ servers: relay.url, name: "test" })
    expect(through.nats.info?.jetstream ?? false).toBe(false)
    expect(await appending({ ...log, connection: through })("one")).toEqual({ _tag: "Appended", seq: 1 })
  })
})

describe("a log on three servers", () => {
  it("may have been on one before: it has more copies once they are asked for", async () => {
    const given = { servers: cluster.urls, group: "copied", replicas: ["r0"] }
    const log = { copies: 1, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024 } as const
    await create({ ...given, log, environment: "development" })
    await create({ ...given, log: { ...log, copies: 3 } })
    const { streams } = await jetstreamManager(connection.nats)
    expect((await streams.info("LOG_copied_0")).config.num_replicas).toBe(3)
  })

  it("is read from another copy each time that the one before is suspect", async () => {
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

  it("is read on without waiting for an election when the server dies that delivers it, and does not lead it", async () => {
    let log = await makeLog("led0")
    const leader = await metaLeader()
    const { streams } = await jetstreamManager(connection.nats)
    const isElsewhere = async ({ stream }: Log) => (await streams.info(stream)).cluster?.leader !== leader
    for (let n = 1; !(await isElsewhere(log)); n++) log = await makeLog(`led${n}`)
    // whoever writes is not on the server that dies
    const urls = cluster.urls.filter((_, node) => `n${node}` !== leader)
    await using other = await openConnection({ servers: urls, name: "other" })
    other.nats.setServers(urls)
    const reader = following({ ...log, connection: other })
    const append = appending({ ...log, connection: other })
    await append("first")
    const isReady = async () => {
      const { reads, spare } = await hostsOf(log)
      if (reads !== leader) reader.tail.reattach()
      return reads === leader && spare !== undefined
    }
    await expect.poll(isReady, { interval: 300, timeout: 30_000 }).toBe(true)
    const dead = cluster.servers[Number(leader.slice(1))]
    await dead?.kill("SIGKILL")
    const diedAtMs = performance.now()
    expect(await append("more")).toMatchObject({ _tag: "Appended" })
    await expect.poll(() => reader.entries.length, { interval: 20, timeout: 10_000 }).toBeGreaterThan(1)
    // one that is made anew waits for 5 s
    expect(performance.now() - diedAtMs).toBeLessThan(3000)
    expect(reader.away).toEqual([])
    reader.tail.close()
  }, 60_000)
})
