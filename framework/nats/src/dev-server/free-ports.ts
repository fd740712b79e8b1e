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
    if (recent.includes(port)) continue
    recent = [port, ...recent.slice(0, RECENT_MAX)]
    if (await isFree(port)) ports.add(port)
  }
  return [...ports]
}

/** The ports drawn last. Their servers may not listen yet, as when a cluster draws its routes before its client ports. */
let recent: ReadonlyArray<number> = []
const RECENT_MAX = 256

async function isFree(port: number): Promise<boolean> {
  const probe = createServer()
  const listens = await new Promise<boolean>((resolve) => {
    probe.once("error", () => resolve(false))
    probe.listen(port, "127.0.0.1", () => resolve(true))
  })
  if (listens) await new Promise((resolve) => probe.close(resolve))
  return listens
}
