// Runs command lines as a user types them.
import { execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { type AddressInfo, createServer } from "node:net"
import { promisify } from "node:util"
import { userEnvironment } from "./installation.ts"

/** Runs a command line and returns its stdout. Rejects with all of its output if it fails. */
export async function shell(cwd: string, command: string): Promise<string> {
  const options = { cwd, env: userEnvironment(), timeout: 240_000 }
  const { stdout } = await promisify(execFile)("sh", ["-c", command], options).catch((cause) => {
    throw new Error(`${cause.message}\n${cause.stdout}`)
  })
  return stdout
}

/** Starts a command line in its own process group. Disposal interrupts the group, as Ctrl-C does. */
export function start(cwd: string, command: string): AsyncDisposable & { readonly output: () => string } {
  const child = spawn("sh", ["-c", command], { cwd, env: userEnvironment(), detached: true })
  const closed = once(child, "close")
  let output = ""
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text))
  return {
    output: () => output,
    async [Symbol.asyncDispose]() {
      if (child.pid !== undefined && child.exitCode === null) process.kill(-child.pid, "SIGINT")
      await closed
    },
  }
}

/** Returns ports that are free on loopback. */
export async function freePorts(count: number): Promise<ReadonlyArray<number>> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"))
  await Promise.all(servers.map((server) => once(server, "listening")))
  const ports = servers.map((server) => (server.address() as AddressInfo).port) // TCP servers
  await Promise.all(servers.map((server) => once(server.close(), "close")))
  return ports
}
