// The duties that Lockstep takes over from the client library's transport and dial loop. See decision 48.
import { execFileSync } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, describe, expect, it, onTestFinished } from "vitest"
import { openConnection } from "../../src/connection/connection.ts"
import { findFreePorts } from "../../src/dev-server/free-ports.ts"
import { startCluster, startServer } from "../../src/dev-server/server.ts"

const folder = mkdtempSync(join(tmpdir(), "lockstep-duties-"))
afterAll(() => rmSync(folder, { recursive: true }))
const caFile = join(folder, "server.pem")
const REQUEST = "req -x509 -newkey ed25519 -nodes -keyout - -subj /CN=a -addext subjectAltName=IP:127.0.0.1"
writeFileSync(caFile, execFileSync("openssl", REQUEST.split(" "), { stdio: "pipe" }))
const tlsConfig = (more = ""): string => `tls { cert_file: "${caFile}", key_file: "${caFile}"\n${more} }`

describe("a client that requires TLS", () => {
  const options = { name: "test", tls: { caFile } }

  it("takes no address from the unencrypted INFO line", async () => {
    await using server = await startServer({ config: tlsConfig() })
    let dials = 0
    const unrelated = await listen((socket) => socket.end(String(++dials)))
    const relay = await listen((socket) => {
      const upstream = connect(Number(new URL(server.url).port), "127.0.0.1").on("error", () => undefined)
      upstream.once("data", (line) => {
        socket.write(String(line).replace("{", `{"connect_urls":["${unrelated}"],`))
        socket.pipe(upstream).pipe(socket)
      })
    })
    await using connection = await openConnection({ ...options, servers: relay })
    await connection.flush()
    await expect(connection.openToOtherServer()).rejects.toThrow("connection refused")
    expect(dials).toBe(0)
  })

  it("learns the cluster's addresses after the handshake", { timeout: 60_000 }, async () => {
    await using cluster = await startCluster({ config: tlsConfig() })
    await using connection = await openConnection({ ...options, servers: cluster.urls.slice(0, 1) })
    await connection.flush()
    await using other = await connection.openToOtherServer()
    expect(other.server).not.toBe(connection.server)
  })

  it.each([1, "true"])("sends no password in plain text if tls_required is %j", async (flag) => {
    let received = ""
    const servers = await listen((socket) => {
      socket.write(`INFO ${JSON.stringify({ server_id: "X", version: "3.0.0", tls_required: flag })}\r\n`)
      socket.once("data", (bytes) => socket.end((received = String(bytes))))
    })
    const opened = openConnection({ ...options, servers, user: "u", password: "sesame" })
    await expect(opened).rejects.toMatchObject({ _tag: "LogUnavailable" })
    expect(received).not.toContain("sesame")
  })

  it("gives up on a server without TLS, even if a later address is down", async () => {
    await using server = await startServer()
    const servers = [server.url, ...(await findFreePorts(1)).map((port) => `127.0.0.1:${port}`)]
    await expect(openConnection({ ...options, servers, prefersFirstServer: true })).rejects.toMatchObject({
      isRefused: true,
      detail: "server does not support 'tls'",
    })
  })

  it("gives up on a server that does not use handshake_first as expected", async () => {
    await using server = await startServer({ config: tlsConfig() })
    const tls = { caFile, handshakeFirst: true }
    await expect(openConnection({ name: "test", servers: server.url, tls })).rejects.toMatchObject({
      isRefused: true,
      message: expect.stringContaining("do not set `tls.handshakeFirst`"),
    })
  })
})

describe("waiting can help", () => {
  const account = "accounts { SYS {}, A { users: [{ user: lockstep }], limits { max_connections: 1 } } }"

  it.each([
    ["a server is full", "max_connections: 1", {}],
    ["an account is full", account, {}],
    ["a server with TLS is full", `max_connections: 1\n${tlsConfig()}`, { tls: { caFile } }],
    [
      "a server with handshake_first is full",
      `max_connections: 1\n${tlsConfig("handshake_first: true")}`,
      { tls: { caFile, handshakeFirst: true } },
    ],
  ])("if %s", async (_, config, login) => {
    await using server = await startServer({ config })
    const open = () => openConnection({ ...login, servers: server.url, name: "test" }, undefined, "messages")
    const first = await open()
    for (let times = 0; times < 10; times++)
      await expect(open()).rejects.toMatchObject({
        isRefused: false,
        message: expect.stringContaining("max_connections"),
      })
    await first.close()
    await expect.poll(() => open().then((second) => second.close())).toBeUndefined()
  })

  it.each([0, 50])(
    "if a server throttles TLS handshakes, and says so %i ms after its INFO line",
    async (ms) => {
      const info = 'INFO {"server_id":"X","version":"3.0.0","tls_required":true}\r\n'
      const error = "-ERR 'Connection throttling is active. Please try again later.'\r\n"
      const servers = await listen((socket) => {
        if (ms === 0) return void socket.resume().end(info + error)
        socket.resume().write(info)
        setTimeout(() => socket.end(error), ms)
      })
      await expect(openConnection({ servers, name: "test", tls: { caFile } })).rejects.toMatchObject({
        isRefused: false,
        message: expect.stringContaining("connection_rate_limit"),
      })
    },
  )
})

/** Returns the address of a new listener, which closes with the test. */
async function listen(serve: (socket: Socket) => void): Promise<string> {
  const listener = createServer((socket) => serve(socket.on("error", () => undefined)))
  onTestFinished(() => void listener.close())
  await once(listener.listen(0, "127.0.0.1"), "listening")
  return `127.0.0.1:${(listener.address() as AddressInfo).port}` // a TCP listener
}
