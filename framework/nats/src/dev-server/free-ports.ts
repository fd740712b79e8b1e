import { randomInt } from "node:crypto"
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
    if (await isFree(port)) ports.add(port)
  }
  return [...ports]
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
