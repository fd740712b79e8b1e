import { cpSync, globSync, mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { GroupName, Partition } from "@lockstep/core"
import { type Connection, openConnection, openLogTail, readStreamState, startCluster } from "@lockstep/nats"
import { connect, host, primaryBackup, stateMachine } from "lockstep"
import { expect, it, onTestFinished, vi } from "vitest"
import { tallyOf } from "../tally.ts"

const PATIENCE = { timeout: 60_000 }
const REPLICAS = ["r0", "r1", "r2"]

it("replicas halt after two of three servers were put back to old folders, whichever copy they read", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-behind-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  vi.stubEnv("TMPDIR", folder)
  await using cluster = await startCluster()
  vi.unstubAllEnvs()
  await using connection = await openConnection({ servers: cluster.urls, name: "test" })
  const site = { folder, servers: cluster.urls, connection }
  await using votes = groupOf(site, "votes", stateMachine({ faults: 1, faultModel: "byzantine" }))
  await using terms = groupOf(site, "terms", primaryBackup({ replication: "synchronous" }))
  const each = <Result>(action: (group: typeof votes) => Result) => Promise.all([votes, terms].map(action))
  const reverted = cluster.servers
    .slice(0, 2)
    .map((server, i) => ({ server, store: storeOf(folder, `n${i}`) }))
  await each((group) => group.start())
  await each((group) => group.add())
  for (const { server, store } of reverted) {
    await server.kill("SIGSTOP")
    cpSync(store, `${store}.old`, { recursive: true })
    await server.kill("SIGCONT")
  }
  await each((group) => group.grow(40))
  await each((group) => group.add())
  await each((group) => group.stop())
  const last = (await votes.log()).lastSeq
  const executed = await timeOnIntactServer(connection, last)

  await Promise.all(cluster.servers.map((server) => server.kill("SIGTERM")))
  for (const { server, store } of reverted) {
    rmSync(store, { recursive: true })
    cpSync(`${store}.old`, store, { recursive: true })
    await server.restart()
  }
  await each((group) => expect.poll(group.log, PATIENCE).toMatchObject({ isLed: true }))
  await cluster.servers[2]?.restart()
  await each((group) => expect.poll(async () => (await group.log()).hosts, PATIENCE).toContain("n2"))
  await each((group) => group.start())
  const waiting = REPLICAS.map(() => ({ caughtUp: false, waits: expect.stringContaining("the log ends at") }))
  await each((group) => expect.poll(group.statuses, PATIENCE).toMatchObject(waiting))

  await each((group) => group.grow(80))
  const halted = REPLICAS.map(() => ({ halted: { reason: expect.stringMatching(/^log-/) } }))
  await each((group) => expect.poll(group.statuses, PATIENCE).toMatchObject(halted))
  // The intact server still shows the replicas' history, followed by the leader's newest entries.
  await expect.poll(() => timeOnIntactServer(connection, last), PATIENCE).toBe(executed)
  expect(await timeOnIntactServer(connection, last, () => last)).not.toBe(executed)

  // The manual's remedy: the reverted servers start empty, and copy the intact one.
  await each((group) => group.stop())
  await Promise.all(cluster.servers.map((server) => server.kill("SIGTERM")))
  for (const { store } of reverted) rmSync(store, { recursive: true })
  await Promise.all(cluster.servers.map((server) => server.restart()))
  await each((group) => expect.poll(group.log, PATIENCE).toMatchObject({ isLed: true }))
  await each((group) => group.start())
  expect(await each((group) => group.add())).toEqual([3, 3])
})

function groupOf(
  { folder, servers, connection }: { folder: string; servers: ReadonlyArray<string>; connection: Connection },
  group: string,
  mode: Parameters<typeof tallyOf>[0],
) {
  const Tally = tallyOf(mode)
  const create = {
    replicas: REPLICAS,
    checkpointEveryBatches: 1,
    log: { copies: 3, maxBytes: 2 ** 26 },
  } as const
  const start = (replica: string) =>
    host({
      servers,
      group,
      actors: [Tally],
      replica,
      create,
      dataDir: join(folder, group, replica),
      onEvent() {},
    })
  let hosts: Array<Awaited<ReturnType<typeof host>>> = []
  const stop = async () => void (await Promise.all(hosts.splice(0).map((one) => one.drain())))
  return {
    start: async () => void (hosts = await Promise.all(REPLICAS.map(start))),
    stop,
    statuses: () => hosts.map(({ status }) => status[0]),
    log: () => readStreamState(connection, `LOG_${group}_0`),
    async add() {
      await using client = await connect({ servers, group, limits: { deadlineMs: PATIENCE.timeout } })
      return await client.actor(Tally, "a").add(1)
    },
    async grow(count: number) {
      for (let i = 0; i < count; i++) await connection.nats.request(`cmd.${group}.0.client.c`, "x", PATIENCE)
    },
    [Symbol.asyncDispose]: stop,
  }
}

function storeOf(folder: string, server: string): string {
  const isOwn = (config: string) => readFileSync(config, "utf8").includes(`server_name: ${server}\n`)
  return join(dirname(globSync(join(folder, "*/server.conf")).find(isOwn) ?? ""), "store")
}

/** Reads to the log's end, avoiding the reverted servers. Returns the time with which entry `seq` came last. */
async function timeOnIntactServer(connection: Connection, seq: number, executedSeq?: () => number) {
  const times = new Map<number, bigint>()
  let end = 0
  const tail = openLogTail(
    connection,
    {
      group: GroupName("votes"),
      partition: Partition(0),
      from: () => seq,
      executedSeq,
      suspects: ["n0", "n1"],
    },
    {
      onLogInfo: ({ lastSeq }) => void (end = lastSeq),
      onUnavailable() {},
      onEntries: (entries) => entries.forEach((entry) => times.set(entry.seq, entry.timeNs)),
    },
  )
  await expect.poll(() => times.has(end), PATIENCE).toBe(true)
  tail.close()
  return times.get(seq)
}
