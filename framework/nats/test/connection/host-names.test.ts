import { once } from "node:events"
import { connect, createServer } from "node:net"
import { expect, it, vi } from "vitest"
import { openConnection } from "../../src/connection/connection.ts"
import { startServer } from "../../src/dev-server/server.ts"

vi.mock("node:dns/promises", () => ({
  lookup: async () => [{ address: "127.0.0.1" }, { address: "127.0.0.2" }],
}))

it("connections spread over the addresses of one host name", async () => {
  await using server = await startServer()
  const port = Number(new URL(server.url).port)
  let dials = 0
  await using second = createServer((socket) => {
    const upstream = connect(port, "127.0.0.1").on("error", () => undefined)
    socket.on("error", () => upstream.destroy())
    socket.pipe(upstream).pipe(socket)
    dials++
  })
  await once(second.listen(port, "127.0.0.2"), "listening")
  for (let times = 0; times < 30; times++)
    await (await openConnection({ servers: `localhost:${port}`, name: "test" })).close()
  expect(dials).toBeGreaterThan(0)
  expect(dials).toBeLessThan(30)
})
