import { once } from "node:events"
import { createServer } from "node:net"
import type { AddressInfo } from "node:net"
import { openConnection, ServerTooOld, UnsafeSetting } from "@lockstep/nats"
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
    await expect(opened).rejects.toThrow(`nats-server ${version} is too old. Upgrade to 2.15.4 or newer`)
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

const production = { environment: "production", accept: [] } as const
const accepting = { ...production, accept: ["old-server"] } as const
const development = { ...production, environment: "development" } as const
const clusterWith = (version: string) => [
  { server: "n0", always: true, version: "2.15.4" },
  { server: "n1", always: true, version },
]

it("an outdated server elsewhere in the cluster is rejected, except in development", async () => {
  await using server = await greeting("2.15.4")
  await using connection = await openConnection({ servers: server.url, name: "test" })
  const settings = clusterWith("2.14.7")
  for (const options of [production, accepting])
    expect(() => checkServerVersions(connection, settings, options)).toThrow("2.14.7 (n1) is too old")
  expect(() => checkServerVersions(connection, settings, development)).not.toThrow()
  expect(() => checkServerVersions(connection, undefined, production)).not.toThrow()
})

it.each([
  ["elsewhere in the cluster", "2.15.4", clusterWith("2.15.3")],
  ["as the only one whose version is known", "2.15.1", undefined],
])("a server that can delete a log is an unsafe setting %s", async (_, version, settings) => {
  await using server = await greeting(version)
  await using connection = await openConnection({ servers: server.url, name: "test" })
  const check = (options: Parameters<typeof checkServerVersions>[2]) => () =>
    checkServerVersions(connection, settings, options)
  expect(check(production)).toThrow(UnsafeSetting)
  expect(check(production)).toThrow(/must be 2\.15\.4 or newer.*"old-server".*existingCluster\.accept/)
  expect(check(accepting)).not.toThrow()
  expect(check(development)).not.toThrow()
})
