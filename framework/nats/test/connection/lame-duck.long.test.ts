import { setTimeout as sleep } from "node:timers/promises"
import { ClientId, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { type Connection, openConnection } from "../../src/connection/connection.ts"
import { startCluster, startServer } from "../../src/dev-server/server.ts"
import { createGroup } from "../../src/group/group.ts"
import { append } from "../../src/log/append.ts"
import { CONSUMER_SILENCE_MS_MAX, openLogTail } from "../../src/log/tail.ts"

const PATIENT = { timeout: 20_000 }
/** The server keeps its clients for longer than the tests take. */
const SLOW_EVICTION = 'lame_duck_grace_period: "100s"\nlame_duck_duration: "200s"'
const LOG = { group: GroupName("g"), partition: Partition(0), writer: { client: ClientId("c") } }

function read(connection: Connection) {
  const arrivals: Array<{ readonly seq: number; readonly atMs: number }> = []
  const tail = openLogTail(
    connection,
    { ...LOG, from: () => arrivals.length + 1 },
    {
      onLogInfo: () => undefined,
      onUnavailable: () => undefined,
      onEntries: (entries) => arrivals.push(...entries.map(({ seq }) => ({ seq, atMs: performance.now() }))),
    },
  )
  return { arrivals, [Symbol.dispose]: () => tail.close() }
}

it("connections and log consumers leave a server in lame-duck mode, and do not return", async () => {
  await using cluster = await startCluster({ config: SLOW_EVICTION })
  const [leaving, staying] = cluster.servers
  const open = (servers: ReadonlyArray<string>) =>
    openConnection({ servers, name: "test", prefersFirstServer: true })
  await using writer = await open([staying?.url ?? ""])
  await using loyal = await open(cluster.urls)
  await createGroup(writer, {
    group: LOG.group,
    replicas: [ReplicaId("r0")],
    partitions: 1,
    checkpointEveryBatches: 1000,
    log: { copies: 3, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024 },
    environment: "development",
    accept: [],
  })
  await expect.poll(() => loyal.server, PATIENT).toBe("n0")
  let reconnects = 0
  loyal.onReconnect(() => reconnects++)
  // The cluster places consumers at random. Some of so many are on the leaving server.
  using readers = new DisposableStack()
  const all = [loyal, ...Array.from({ length: 12 }, () => writer)].map((one) => readers.use(read(one)))
  const appendedAtMs = new Map<number, number>()
  const write = async (forMs: number): Promise<void> => {
    for (const untilMs = performance.now() + forMs; performance.now() < untilMs; await sleep(50))
      void append(writer, LOG, Buffer.from("a")).then(
        (result) => result._tag === "Appended" && appendedAtMs.set(result.seq, performance.now()),
      )
  }
  await write(1500)
  process.kill(leaving?.pid ?? Number.NaN, "SIGUSR2")
  await write(4000)
  await expect.poll(() => loyal.server, PATIENT).not.toBe("n0")
  const last = Math.max(...appendedAtMs.keys())
  await expect.poll(() => all.every(({ arrivals }) => arrivals.length >= last), PATIENT).toBe(true)
  for (const { arrivals } of all)
    expect(arrivals.map(({ seq }) => seq)).toEqual(arrivals.map((_, i) => i + 1))
  const delaysMs = all.flatMap(({ arrivals }) =>
    arrivals.map(({ seq, atMs }) => atMs - (appendedAtMs.get(seq) ?? atMs)),
  )
  expect(Math.max(...delaysMs)).toBeLessThan(CONSUMER_SILENCE_MS_MAX - 250)
  expect(reconnects).toBe(1)
})

it("a connection stays on a server in lame-duck mode while no other server responds", async () => {
  await using leaving = await startServer({ config: SLOW_EVICTION })
  await using other = await startServer()
  await other.kill()
  await using connection = await openConnection({ servers: [leaving.url, other.url], name: "test" })
  const id = connection.nats.info?.server_id
  process.kill(leaving.pid, "SIGUSR2")
  await expect.poll(() => connection.nats.info?.ldm, PATIENT).toBe(true)
  await sleep(300)
  await connection.flush()
  await other.restart()
  await expect.poll(() => connection.nats.info?.server_id ?? id, PATIENT).not.toBe(id)
})
