import { once } from "node:events"
import { createServer, type Socket } from "node:net"
import { type Connection, findFreePorts, openConnection, type Server, startServer } from "@lockstep/nats"
import { expect, it, onTestFinished } from "vitest"

const NAMES = ["n0", "n1", "n2"]

/** Simulates a vanished machine at `url`: counts connection attempts and never replies. */
async function blackholeAt(url: string): Promise<{ readonly dials: number }> {
  const open = new Set<Socket>()
  const counts = { dials: 0 }
  const listener = createServer((socket) => {
    counts.dials++
    open.add(socket.on("error", () => undefined).resume())
  })
  listener.listen(Number(new URL(url).port), "127.0.0.1")
  await once(listener, "listening")
  onTestFinished(() => {
    listener.close()
    for (const socket of open) socket.destroy()
  })
  return counts
}

/** Starts one server of the cluster. `others` are the route ports of its peers. */
async function startNode(name: string, port: number, others: ReadonlyArray<number>): Promise<Server> {
  const routes = others.map((other) => `"nats://127.0.0.1:${other}"`).join(", ")
  const config = `server_name: ${name}\ncluster { name: lockstep, host: "127.0.0.1", port: ${port}, routes: [${routes}] }`
  const server = await startServer({ config })
  onTestFinished(() => server.stop())
  return server
}

const announced = ({ nats }: Connection): ReadonlyArray<string> => (nats.info?.connect_urls ?? []).toSorted()

it("a connection fails over quickly after every server was replaced three times, and dials no removed address", async () => {
  const ports = [...(await findFreePorts(NAMES.length))]
  const servers = await Promise.all(NAMES.map((name, node) => startNode(name, ports[node] ?? 0, ports)))
  const hosts = () => servers.map(({ url }) => new URL(url).host).toSorted()
  await using connection = await openConnection({ servers: servers.map(({ url }) => url), name: "test" })
  let reconnections = 0
  connection.onReconnect(() => reconnections++)
  const gone: Array<{ readonly dials: number }> = []
  for (let round = 1; round <= 3; round++) {
    for (const [node, name] of NAMES.entries()) {
      const old = servers[node]
      await old?.stop()
      const blackhole = await blackholeAt(old?.url ?? "")
      // The addresses of the first round were configured, so they are never dropped.
      if (round > 1) gone.push(blackhole)
      const [port = 0] = await findFreePorts(1)
      ports[node] = port
      servers[node] = await startNode(name, port, ports)
      await expect.poll(() => announced(connection), { timeout: 30_000 }).toEqual(hosts())
    }
    const before = reconnections
    connection.switchServer()
    await expect.poll(() => reconnections, { timeout: 30_000 }).toBeGreaterThan(before)
  }
  await expect.poll(() => announced(connection), { timeout: 30_000 }).toEqual(hosts())
  const dialsBefore = gone.map(({ dials }) => dials)
  for (let times = 0; times < 4; times++) {
    const current = servers.find(({ url }) => new URL(url).port === String(connection.nats.info?.port))
    const before = reconnections
    const lostAtMs = performance.now()
    await current?.kill()
    await expect.poll(() => reconnections, { interval: 10, timeout: 60_000 }).toBeGreaterThan(before)
    await connection.flush()
    // Dialling dead addresses in sequence would take two seconds each.
    expect(performance.now() - lostAtMs).toBeLessThan(4000)
    await current?.restart()
    await expect.poll(() => announced(connection), { timeout: 30_000 }).toEqual(hosts())
  }
  expect(gone.map(({ dials }) => dials)).toEqual(dialsBefore)
})
