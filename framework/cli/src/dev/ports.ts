import { once } from "node:events"
import { type AddressInfo, createServer, type Server } from "node:net"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import type { DevStateFolder } from "./folder.ts"

/** The flags that choose ports. The state folder remembers each port in a file of the same name. */
export const PORT_FLAGS = ["port", "page-port", "gateway-port", "trace-port", "inspect-port"] as const
export type PortFlag = (typeof PORT_FLAGS)[number]

/** The port on which debuggers look for Node. */
const USUAL_DEBUGGER_PORT = 9229

/** The ports of one run. Each is held until it is used, so that no other socket gets it meanwhile. */
export class ReservedPorts implements Disposable {
  readonly #held = new Map<PortFlag, Server>()

  /**
   * Reserves a port for each flag in `wanted`. For the value 0, reuses the previous run's port if it is free, so
   * that clients and an open page keep working.
   */
  async reserve(folder: DevStateFolder, wanted: ReadonlyMap<PortFlag, number>): Promise<void> {
    // Requested ports come first, because one may be the previous port of another flag.
    for (const [flag, port] of [...wanted].toSorted(([, a], [, b]) => b - a)) {
      const usual = flag === "inspect-port" ? [USUAL_DEBUGGER_PORT] : []
      const candidates = port === 0 ? [...usual, Number(folder.read(flag) ?? 0), 0] : [port]
      const server = await listenOnFirstFree(candidates).catch((cause: unknown) => {
        throw new Failure(
          "refused",
          `port ${port} cannot be used: ${errorMessageOf(cause)}`,
          `choose another port with --${flag}`,
        )
      })
      this.#held.set(flag, server)
    }
    for (const [flag, server] of this.#held) folder.write(flag, String(portOf(server)))
  }

  /** Frees a reserved port, and returns its number. Returns 0 if the flag has none. */
  async take(flag: PortFlag): Promise<number> {
    const server = this.#held.get(flag)
    if (server === undefined) return 0
    const port = portOf(server)
    this.#held.delete(flag)
    await once(server.close(), "close")
    return port
  }

  [Symbol.dispose](): void {
    for (const server of this.#held.values()) server.close()
  }
}

async function listenOnFirstFree([port, ...others]: ReadonlyArray<number>): Promise<Server> {
  try {
    // A client of the previous run may connect, and would keep the server from closing.
    const server = createServer((socket) => socket.destroy()).listen(port, "127.0.0.1")
    await once(server, "listening")
    return server
  } catch (cause) {
    if (others.length === 0) throw cause
    return listenOnFirstFree(others)
  }
}

function portOf(server: Server): number {
  return (server.address() as AddressInfo).port // a TCP server
}
