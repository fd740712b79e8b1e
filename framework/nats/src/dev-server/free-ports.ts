import { randomInt } from "node:crypto"
import { createSocket, type Socket } from "node:dgram"
import { createServer } from "node:net"

/**
 * Returns loopback ports that were free a moment ago, for servers that must keep their port across restarts.
 * Avoids the ephemeral range (from 32768 on Linux, 49152 elsewhere), in which the OS could reassign a port
 * while the server is not listening.
 */
export async function findFreePorts(count: number): Promise<ReadonlyArray<number>> {
  const ports = new Set<number>()
  while (ports.size < count) {
    const port = randomInt(10_000, 32_768)
    if ((await reserve(port)) && (await isFree(port))) ports.add(port)
  }
  return [...ports]
}

const reservations: Array<Socket> = []
const RESERVATIONS_MAX = 256

/**
 * Keeps other draws, also those of other processes, from taking a port before its server listens. The lock is the UDP
 * port of the same number: no server needs it, and the OS frees it when the process exits.
 */
async function reserve(port: number): Promise<boolean> {
  const lock = createSocket("udp4").unref()
  const error = await new Promise<NodeJS.ErrnoException | void>((resolve) => {
    lock.once("error", resolve).bind({ port, address: "127.0.0.1", exclusive: true }, resolve)
  })
  if (error) lock.close()
  else if (reservations.push(lock) > RESERVATIONS_MAX) reservations.shift()?.close()
  return error?.code !== "EADDRINUSE" // a sandbox may forbid UDP
}

async function isFree(port: number): Promise<boolean> {
  const probe = createServer()
  const listens = await new Promise<boolean>((resolve) => {
    probe.once("error", () => resolve(false))
    probe.listen(port, "127.0.0.1", () => resolve(true))
  })
  if (listens) await new Promise((resolve) => probe.close(resolve))
  return listens
}
