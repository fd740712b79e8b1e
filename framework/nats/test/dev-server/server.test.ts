import { once } from "node:events"
import { readFileSync, statfsSync } from "node:fs"
import { createConnection } from "node:net"
import { tmpdir } from "node:os"
import { jetstreamManager } from "@nats-io/jetstream"
import { connect } from "@nats-io/transport-node"
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"
import {
  type Cluster,
  findFreePorts,
  findServerBinary,
  LogUnavailable,
  NatsServerMissing,
  openConnection,
  startCluster,
  startServer,
} from "@lockstep/nats"
import { DEVELOPMENT_CONFIG } from "../../src/dev-server/development.ts"

const infra = new URL("../../../../infra/nats/", import.meta.url)

describe("the development server", () => {
  it("uses the same configuration as infra/nats/development.conf", () => {
    expect(DEVELOPMENT_CONFIG).toBe(readFileSync(new URL("development.conf", infra), "utf8"))
  })

  it("keeps its port and its store across a kill and a restart", async () => {
    await using server = await startServer()
    const { url, pid } = server
    await server.kill("SIGKILL")
    await server.restart()
    expect(server.url).toBe(url)
    expect(server.pid).not.toBe(pid)
    await using connection = await openConnection({ servers: url, name: "test" })
    expect(connection.nats.info?.jetstream).toBe(true)
  })

  it("accepts a stream whose size limit is all the free disk space", async () => {
    await using server = await startServer()
    await using connection = await openConnection({ servers: server.url, name: "test" })
    const { bavail, bsize } = statfsSync(tmpdir())
    const manager = await jetstreamManager(connection.nats)
    const stream = { name: "LARGE", subjects: ["large"], max_bytes: bavail * bsize }
    expect((await manager.streams.add(stream)).state.messages).toBe(0)
  })

  it("explains how to install nats-server if NATS_SERVER points to another program", async () => {
    onTestFinished(() => void vi.unstubAllEnvs())
    vi.stubEnv("NATS_SERVER", "/bin/true")
    expect(() => findServerBinary()).toThrow(NatsServerMissing)
    expect(() => findServerBinary()).toThrow(/npm run setup:nats/)
    await expect(startServer()).rejects.toThrow(NatsServerMissing)
  })
})

describe("a connection", () => {
  it("fails immediately, naming the address, if no server listens there", async () => {
    const refused = openConnection({ servers: "nats://127.0.0.1:1", name: "test" })
    await expect(refused).rejects.toThrow(LogUnavailable)
    await expect(refused).rejects.toThrow(/127\.0\.0\.1:1.*Nothing was sent/)
  })

  it("fails if no server is given", async () => {
    await expect(openConnection({ servers: [], name: "test" })).rejects.toThrow(
      /empty address list.*no server address was configured/,
    )
    await expect(openConnection({ servers: "", name: "test" })).rejects.toThrow(LogUnavailable)
  })

  it("stops being congested once its buffer drains, even without further publishes", async () => {
    await using server = await startServer()
    await using connection = await openConnection({ servers: server.url, name: "test" })
    const half = Buffer.alloc(512 * 1024)
    for (let i = 0; i < 150; i++) connection.publish("a", half)
    expect(connection.isCongested).toBe(true)
    await expect.poll(() => connection.isCongested, { timeout: 10_000 }).toBe(false)
  })

  it("switches to another server on request, and stays if there is no other", async () => {
    await using cluster = await startCluster({ nodes: 2 })
    await using connection = await openConnection({ servers: cluster.urls, name: "test" })
    for (let times = 0; times < 3; times++) {
      const left = connection.nats.getServer()
      const back = new Promise<void>((resolve) => connection.onReconnect(resolve))
      connection.switchServer()
      await back
      expect(connection.nats.getServer()).not.toBe(left)
    }
    const [url = ""] = cluster.urls
    await using alone = await openConnection({ servers: [url], name: "test" })
    alone.nats.setServers([alone.nats.getServer()]) // forget the peers that the server advertised
    alone.switchServer()
    await alone.flush()
  })

  it("keeps delivering after a handler throws, and raises the error as an uncaught exception", async () => {
    await using server = await startServer()
    await using connection = await openConnection({ servers: server.url, name: "test" })
    const uncaught = new Promise((resolve) => process.once("uncaughtException", resolve))
    const received: Array<string> = []
    connection.subscribe("news", (_, bytes) => {
      received.push(Buffer.from(bytes).toString())
      if (received.length === 1) throw new Error("handler failed")
    })
    connection.publish("news", Buffer.from("one"))
    expect(await uncaught).toMatchObject({ message: "handler failed" })
    connection.publish("news", Buffer.from("two"))
    await expect.poll(() => received).toEqual(["one", "two"])
  })

  it("reconnects after a server restart, and closes even while the server is down", async () => {
    await using server = await startServer()
    const connection = await openConnection({ servers: server.url, name: "test" })
    const back = new Promise<void>((resolve) => connection.onReconnect(resolve))
    await server.kill("SIGKILL")
    connection.publish("lost", Buffer.from("never throws"))
    await server.restart()
    await back
    await server.kill("SIGKILL")
    await connection.close()
    expect(connection.nats.isClosed()).toBe(true)
  })
})

describe("the production configuration", () => {
  const passwords = {
    NATS_PASSWORD_R0: "zero",
    NATS_PASSWORD_R1: "one",
    NATS_PASSWORD_R2: "two",
    NATS_PASSWORD_CLIENT: "client",
    NATS_PASSWORD_CONTROLLER: "controller",
  }

  let cluster: Cluster
  beforeAll(async () => {
    cluster = await startCluster({ configFile: new URL("production.conf", infra).pathname, env: passwords })
  })
  afterAll(() => cluster.stop())

  it("asks every server that connects to its route port for a login", async () => {
    const [port = 0] = await findFreePorts(1)
    const routes = Object.fromEntries([0, 1, 2].map((i) => [`NATS_ROUTE_${i}`, `nats://127.0.0.1:${port}`]))
    const place = { NATS_NAME: "n0", NATS_HOST: "127.0.0.1", NATS_CLUSTER_HOST: "127.0.0.1" }
    const env = {
      ...passwords,
      ...routes,
      ...place,
      NATS_CLUSTER_PORT: String(port),
      NATS_PASSWORD_ROUTE: "route",
    }
    await using _ = await startServer({ configFile: new URL("production.conf", infra).pathname, env })
    const socket = createConnection(port, "127.0.0.1")
    const [greeting] = await once(socket, "data")
    socket.destroy()
    expect(String(greeting)).toContain('"auth_required":true')
  })

  it("lets a replica publish only its own votes", async () => {
    const [first = ""] = cluster.urls
    const [r0, client] = await Promise.all([
      connect({ servers: first, user: "r0", pass: "zero" }),
      connect({ servers: first, user: "client", pass: "client" }),
    ])
    const received: Array<string> = []
    client.subscribe("vote.>", { callback: (_, message) => void received.push(message.subject) })
    await client.flush()
    r0.publish("vote.bank.r1.someone")
    r0.publish("vote.bank.r0.someone")
    r0.publish("cmd.bank.0.someone")
    await r0.flush()
    await expect.poll(() => received).toEqual(["vote.bank.r0.someone"])
    await Promise.all([r0.close(), client.close()])
  })

  it("lets a replica message one peer under its own name, hidden from other peers and clients", async () => {
    const [first = ""] = cluster.urls
    const as = (user: string, pass: string) => connect({ servers: first, user, pass })
    const [r0, r1, r2, client, controller] = await Promise.all([
      as("r0", "zero"),
      as("r1", "one"),
      as("r2", "two"),
      as("client", "client"),
      as("controller", "controller"),
    ])
    const received: Array<string> = []
    const listen = (who: string, to: typeof r0, subject: string) =>
      to.subscribe(subject, {
        callback: (error, message) => void received.push(`${who}: ${error?.name ?? message.subject}`),
      })
    listen("r1", r1, "peer.bank.0.*.r1")
    listen("r1", r1, "operator.bank.0")
    listen("controller", controller, "reign.bank.0.*")
    listen("r2", r2, "peer.bank.0.*.r1")
    listen("client", client, "peer.bank.0.*.r1")
    listen("client", client, "reign.bank.0.*")
    await Promise.all([r1.flush(), controller.flush()])
    await expect
      .poll(() => received.toSorted())
      .toEqual([
        "client: PermissionViolationError",
        "client: PermissionViolationError",
        "r2: PermissionViolationError",
      ])
    received.length = 0
    r0.publish("peer.bank.0.r2.r1")
    r0.publish("peer.bank.0.r0.r1")
    client.publish("peer.bank.0.r0.r1")
    r0.publish("operator.bank.0")
    client.publish("operator.bank.0")
    r0.publish("reign.bank.0.r1")
    r0.publish("reign.bank.0.r0")
    await Promise.all([r0.flush(), client.flush()])
    controller.publish("operator.bank.0")
    await controller.flush()
    await expect
      .poll(() => received.toSorted())
      .toEqual(["controller: reign.bank.0.r0", "r1: operator.bank.0", "r1: peer.bank.0.r0.r1"])
    await Promise.all([r0, r1, r2, client, controller].map((connection) => connection.close()))
  })
})
