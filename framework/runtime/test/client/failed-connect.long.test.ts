import { spawn } from "node:child_process"
import { once } from "node:events"
import { type AddressInfo, createServer, type Socket } from "node:net"
import { setTimeout as sleep } from "node:timers/promises"
import { startServer } from "lockstep/develop"
import { describe, expect, it, onTestFinished } from "vitest"

const HOOKS = new URL("../../../../infra/scripts/ts-hooks.mjs", import.meta.url).href
const PROGRAM = new URL("failed-connect-program.ts", import.meta.url).pathname
const INFO = JSON.stringify({ server_id: "X", version: "2.15.1", max_payload: 1024, headers: true })

/** Starts a listener that sends `greeting` to each client and then nothing. Returns its URL. */
async function listen(greeting: string): Promise<string> {
  const sockets: Array<Socket> = []
  const listener = createServer((socket) => {
    sockets.push(socket.on("error", () => undefined).resume())
    socket.write(greeting)
  })
  onTestFinished(() => {
    listener.close()
    for (const socket of sockets) socket.destroy()
  })
  listener.listen(0, "127.0.0.1")
  await once(listener, "listening")
  return `nats://127.0.0.1:${(listener.address() as AddressInfo).port}` // a TCP listener
}

async function withoutGroups(): Promise<string> {
  const server = await startServer()
  onTestFinished(() => server.stop())
  return server.url
}

describe("a program exits by itself after a failed connect", () => {
  it.each<readonly [what: string, where: () => Promise<string>, error: string]>([
    ["the server sends nothing", () => listen(""), "LogUnavailable"],
    ["the server stalls after INFO", () => listen(`INFO ${INFO}\r\n`), "LogUnavailable"],
    ["there is no such group", withoutGroups, "UnknownGroup"],
  ])("if %s", async (_, where, error) => {
    const sources = ["--conditions=@lockstep/source", "--import", HOOKS]
    const child = spawn(process.execPath, [...sources, PROGRAM, await where()], {
      stdio: ["ignore", "pipe", "inherit"],
    })
    onTestFinished(() => void child.kill("SIGKILL"))
    const ended = once(child, "exit")
    const [said] = (await once(child.stdout, "data")) as [Buffer]
    expect(said.toString()).toBe(`${error}\n`)
    expect(await Promise.race([ended, sleep(10_000, "still runs", { ref: false })])).toEqual([0, null])
  })
})
