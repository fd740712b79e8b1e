import { type AddressInfo, createServer, type Socket } from "node:net"
import {
  type Cluster,
  type Connection,
  LogUnavailable,
  openConnection,
  type Server,
  startCluster,
  startServer,
} from "@lockstep/nats"
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"
import { relayTo } from "../relay.ts"

let server: Server
let cluster: Cluster
beforeAll(async () => {
  ;[server, cluster] = await Promise.all([startServer(), startCluster()])
})
afterAll(() => Promise.all([server.stop(), cluster.stop()]))

const back = (connection: Connection): Promise<void> =>
  new Promise((resolve) => connection.onReconnect(resolve))

describe("a reconnecting connection", () => {
  it("drops a dead link even while the send buffer is full", async () => {
    await using relay = await relayTo(server.url)
    await using connection = await openConnection({ servers: relay.url, name: "test" })
    relay.forget()
    const since = performance.now()
    for (let i = 0; i < 40; i++) connection.publish("a", Buffer.alloc(400_000))
    await back(connection)
    await connection.flush()
    expect(performance.now() - since).toBeLessThan(12_000)
    expect(connection.isCongested).toBe(false)
  })

  it("reconnects after the wall clock jumps back an hour", async () => {
    onTestFinished(() => void vi.restoreAllMocks())
    await using own = await startServer()
    await using connection = await openConnection({ servers: own.url, name: "test" })
    const { now } = Date
    vi.spyOn(Date, "now").mockImplementation(() => now() - 3_600_000)
    const reconnected = back(connection)
    await own.restart()
    await expect(reconnected).resolves.toBeUndefined()
  })

  it("leaves no socket open if no server completes the handshake", async () => {
    // The first listener sends nothing. The second sends INFO and then nothing.
    const sockets: Array<Socket> = []
    const listen = (greeting: string) => {
      const listener = createServer((socket) => {
        sockets.push(socket.on("error", () => undefined).resume())
        socket.write(greeting)
      })
      onTestFinished(() => void listener.close())
      return new Promise<string>((resolve) => {
        listener.listen(0, "127.0.0.1", () =>
          resolve(`nats://127.0.0.1:${(listener.address() as AddressInfo).port}`),
        )
      })
    }
    const info = JSON.stringify({ server_id: "X", version: "2.15.1", max_payload: 1024, headers: true })
    const servers = await Promise.all([listen(""), listen(`INFO ${info}\r\n`)])
    await expect(openConnection({ servers, name: "test" })).rejects.toThrow(/timeout.*Nothing was sent/)
    expect(sockets.length).toBeGreaterThanOrEqual(2)
    await expect.poll(() => sockets.filter(({ destroyed }) => !destroyed)).toEqual([])
  })
})

describe("a connection with several servers", () => {
  it("fails on the first server that rejects the password", async () => {
    for (const servers of [cluster.urls, cluster.urls.slice(0, 1)]) {
      const since = performance.now()
      await expect(openConnection({ servers, name: "test", user: "u", password: "wrong" })).rejects.toThrow(
        LogUnavailable,
      )
      expect(performance.now() - since).toBeLessThan(2000)
    }
  })

  it("accepts a comma-separated list in which only one server is up", async () => {
    const dead = "127.0.0.1:1"
    const up = new URL(server.url).host
    for (const servers of [
      `${up},${dead}`,
      `nats://${dead}, nats://${up}`,
      [`${up},${dead}`],
      `nats://user:4@${up}/`,
    ])
      await (await openConnection({ servers, name: "test" })).close()
    await expect(openConnection({ servers: " , ", name: "test" })).rejects.toThrow(
      "no server address was configured",
    )
  })

  it("switches to a different server, not to an alias of the same one", async () => {
    const [url = ""] = cluster.urls
    const names = [url, url.replace("127.0.0.1", "localhost"), url.replace("127.0.0.1", "127.0.0.2")]
    await using connection = await openConnection({ servers: names, name: "test" })
    for (let times = 0; times < 4; times++) {
      const id = connection.nats.info?.server_id
      const reconnected = back(connection)
      connection.switchServer()
      await reconnected
      expect(connection.nats.info?.server_id).not.toBe(id)
    }
  })
})
