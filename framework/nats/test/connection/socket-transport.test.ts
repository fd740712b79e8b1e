import { execFileSync } from "node:child_process"
import { once } from "node:events"
import { type AddressInfo, createServer, type Socket } from "node:net"
import { TLSSocket } from "node:tls"
import { expect, it, onTestFinished } from "vitest"
import { ServerAddressList } from "../../src/connection/addresses.ts"
import { SocketTransport } from "../../src/connection/socket-transport.ts"

it("passes on an INFO line that arrives in parts, and the bytes behind it", async () => {
  const wire = await dial((socket) => {
    socket.write('INFO {"server_id":')
    setTimeout(() => socket.end('"a"}\r\nPING\r\n'), 20)
  })
  expect(await wire.greet({})).toEqual({ server_id: "a" })
  expect(await readAll(wire)).toBe('INFO {"server_id":"a"}\r\nPING\r\n')
})

it("drops plain text between the INFO line and the TLS handshake", async () => {
  const request = "req -x509 -newkey ed25519 -nodes -keyout - -subj /CN=a -addext subjectAltName=IP:127.0.0.1"
  const pem = execFileSync("openssl", request.split(" "), { encoding: "utf8", stdio: "pipe" })
  const wire = await dial((socket) =>
    socket.write('INFO {"tls_required":true}\r\nMSG a 1 0\r\n\r\n', () => {
      const encrypted = new TLSSocket(socket, { isServer: true, key: pem, cert: pem })
      encrypted.once("secure", () => encrypted.end("PING\r\n"))
    }),
  )
  await wire.greet({ tls: { ca: pem } })
  expect(await readAll(wire)).toBe('INFO {"tls_required":true}\r\nPING\r\n')
})

it.each([
  ["HTTP/1.1 400 Bad Request\r\n", "the address is not a NATS server"],
  ["INFO null\r\n", "the address is not a NATS server"],
  ["INFO {", "the server closed the connection"],
  ["INFO {}\r\n", "server does not support 'tls'"],
])("a client that requires TLS refuses the greeting %j", async (greeting, message) => {
  const wire = await dial((socket) => socket.end(greeting))
  await expect(wire.greet({ tls: {} })).rejects.toThrow(message)
})

async function dial(serve: (socket: Socket) => void): Promise<SocketTransport> {
  const server = createServer(serve).listen(0, "127.0.0.1")
  await once(server, "listening")
  const { port } = server.address() as AddressInfo
  const wire = new SocketTransport(new ServerAddressList([`127.0.0.1:${port}`]).getCurrentServer())
  onTestFinished(() => {
    wire.disconnect()
    server.close()
  })
  return wire
}

async function readAll(wire: SocketTransport): Promise<string> {
  await wire.open()
  const parts: Array<Uint8Array> = []
  wire.read((bytes) => parts.push(bytes))
  await wire.closed()
  return Buffer.concat(parts).toString()
}
