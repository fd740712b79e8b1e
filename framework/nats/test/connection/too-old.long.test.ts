import { once } from "node:events"
import { createServer } from "node:net"
import type { AddressInfo } from "node:net"
import { openConnection, ServerTooOld } from "@lockstep/nats"
import { expect, it } from "vitest"
import { checkServerVersions } from "../../src/group/settings.ts"

/** Starts a fake nats-server that sends INFO and replies to pings, which is enough for the version check. */
async function greeting(version: string): Promise<AsyncDisposable & { readonly url: string }> {
  const info = { server_id: "X", version, api_lvl: 2, jetstream: true, headers: true, max_payload: 1_048_576 }
  const server = createServer((socket) => {
    socket.on("error", () => undefined)
    socket.write(`INFO ${JSON.stringify(info)}\r\n`)
    socket.on("data", (chunk) => {
      if (chunk.includes("PING")) socket.write("PONG\r\n")
    })
  })
  server.listen(0, "127.0.0.1")
  await once(server, "listening")
  const { port } = server.address() as AddressInfo // a TCP listener
  return {
    url: `nats://127.0.0.1:${port}`,
    [Symbol.asyncDispose]: async () => void server.close(),
  }
}

it.each(["2.9.10", "2.12.0", "2.14.7", "2.15.0"])(
  "a server of version %s is rejected, and the error names the version",
  async (version) => {
    await using server = await greeting(version)
    const opened = openConnection({ servers: server.url, name: "test" })
    await expect(opened).rejects.toThrow(ServerTooOld)
    await expect(opened).rejects.toThrow(`nats-server ${version} is too old. Upgrade to 2.15.1 or newer`)
  },
)

it.each(["2.15.1", "2.15.10", "2.16.0-RC.1", "3.0.0"])(
  "a server of version %s is accepted",
  async (version) => {
    await using server = await greeting(version)
    await using connection = await openConnection({ servers: server.url, name: "test" })
    expect(connection.nats.info?.version).toBe(version)
  },
)

it("an outdated server elsewhere in the cluster is rejected, except in development", () => {
  const settings = [
    { server: "n0", always: true, version: "2.15.1" },
    { server: "n1", always: true, version: "2.14.7" },
  ]
  expect(() => checkServerVersions(settings, "production")).toThrow(/nats-server 2\.14\.7 \(n1\) is too old/)
  expect(() => checkServerVersions(settings, "development")).not.toThrow()
  expect(() => checkServerVersions(undefined, "production")).not.toThrow()
})
