import {
  type Connection,
  deleteStream,
  isPermitted,
  openConnection,
  readStreamInfo,
  startCluster,
  startServer,
} from "@lockstep/nats"
import { expect, it } from "vitest"
import { findRoomObstacle, type StreamChange } from "../src/readers/room.ts"

const MIB = 2 ** 20
const JSZ = '"$SYS.REQ.SERVER.PING.JSZ"'

function configOf({ account = "enabled", server = "1GB", denied = '"nothing"' }): string {
  return `jetstream { max_file_store: ${server} }
accounts {
  SYS { exports: [{ service: ${JSZ}, response_type: stream }] }
  A {
    jetstream: ${account}
    users: [{ user: a, password: a, permissions: { publish: { deny: [${denied}] } } }]
    imports: [{ service: { account: SYS, subject: ${JSZ} }, to: "lockstep.settings" }]
  }
}
no_auth_user: a`
}

const reserve = (stream: string, mib: number, copies = 1) =>
  ({ _tag: "Reserve", stream, copies, maxBytes: mib * MIB }) as const

/** Returns whether the servers accept the stream. */
async function create(
  { nats }: Connection,
  { stream, copies, maxBytes }: ReturnType<typeof reserve>,
): Promise<boolean> {
  const config = JSON.stringify({ name: stream, num_replicas: copies, max_bytes: maxBytes })
  const reply = await nats.request(`$JS.API.STREAM.CREATE.${stream}`, config, { timeout: 5000 })
  return reply.json<{ error?: object }>().error === undefined
}

async function problemOf(connection: Connection, ...changes: ReadonlyArray<StreamChange>) {
  return (await findRoomObstacle(connection, changes))?.problem
}

it.for([
  ["one server", 1, { server: "100MB" }, /server \S+ would need 101 MiB .* 100 MiB/],
  ["three servers", 3, { server: "100MB" }, /server n0 would need 101 MiB .* 100 MiB/],
  ["an account", 1, { account: "{ max_file: 100MB }" }, /account would need 101 MiB .* 100 MiB/],
  [
    "an account on three servers",
    3,
    { account: "{ max_file: 300MB }" },
    /account would need 303 MiB .* 300 MiB/,
  ],
  ["one stream", 1, { account: "{ disk_max_stream_bytes: 60MB }" }, /61 MiB for one stream/],
] as const)(
  "the forecast for the limit of %s is what JetStream then does",
  { timeout: 120_000 },
  async ([, copies, limits, problem]) => {
    await using servers = await (copies === 1 ? startServer : startCluster)({ config: configOf(limits) })
    await using connection = await openConnection({
      servers: "url" in servers ? servers.url : servers.urls,
      name: "test",
    })
    await expect.poll(() => create(connection, reserve("OLD", 40, copies)), { timeout: 60_000 }).toBe(true)
    const [fitting, excessive] = [reserve("NEW", 60, copies), reserve("HUGE", 61, copies)]

    await expect.poll(() => problemOf(connection, excessive)).toMatch(problem)
    expect(await problemOf(connection, fitting)).toBeUndefined()
    expect(
      await problemOf(connection, { _tag: "Delete", stream: "OLD" }, fitting, reserve("OLD", 40, copies)),
    ).toBeUndefined()
    // A cluster's leader may not know of the first reservation yet.
    const isAccepted = async (): Promise<boolean> => {
      const accepted = await create(connection, excessive).catch(() => false)
      if (accepted) await deleteStream(connection, excessive.stream)
      return accepted
    }
    await expect.poll(isAccepted, { timeout: 30_000, interval: 1000 }).toBe(false)
    await expect.poll(() => create(connection, fitting), { timeout: 30_000 }).toBe(true)
  },
)

it("the state of a restore needs storage, and counts as a stream", async () => {
  const account = "{ max_file: 100MB, max_streams: 2, max_bytes_required: true }"
  await using server = await startServer({ config: configOf({ account }) })
  await using connection = await openConnection({ servers: server.url, name: "test" })
  const seed = { _tag: "Seed", stream: "SEED", copies: 1, bytes: 19 * MIB } as const
  expect(await problemOf(connection, seed, reserve("A", 70))).toBeUndefined()
  expect(await problemOf(connection, seed, reserve("A", 80))).toMatch(/would need 102 MiB/)
  expect(await problemOf(connection, seed, reserve("A", 1), reserve("B", 1))).toMatch(
    /3 streams, but its limit is 2/,
  )
})

it("a missing permission is found, and the probes change nothing", { timeout: 60_000 }, async () => {
  await using server = await startServer({
    config: configOf({ denied: '"$JS.API.INFO", "$JS.API.STREAM.CREATE.NEW"' }),
  })
  await using connection = await openConnection({ servers: server.url, name: "test" })
  await create(connection, reserve("OLD", 1))
  await connection.nats.request("OLD", "kept")
  for (const verb of ["CREATE", "UPDATE", "PURGE", "DELETE"] as const)
    expect(await isPermitted(connection, verb, "OLD")).toBe(true)
  expect(await problemOf(connection, { _tag: "Delete", stream: "OLD" }, reserve("NEW", 1))).toMatch(
    /no permission to create stream NEW/,
  )
  expect(await readStreamInfo(connection, "OLD")).toMatchObject({
    config: { max_bytes: MIB },
    state: { messages: 1 },
  })
})
