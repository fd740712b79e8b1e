import { randomInt } from "node:crypto"
import { type ServerInfo, Servers } from "@nats-io/transport-node"

/** The NATS client library's record of one server address. */
export type ServerAddress = ReturnType<Servers["getServers"]>[number]

/** How long an address stays available as a fallback after the cluster stops advertising it. */
const WITHDRAWN_RETENTION_MS = 5 * 60_000

/**
 * The NATS addresses that a connection may dial: the configured addresses, plus those that the cluster
 * currently advertises.
 *
 * A server that is cut off from its peers stops advertising their addresses. That is exactly when the client
 * needs those addresses to fail over. The list therefore remembers an address for `WITHDRAWN_RETENTION_MS`
 * after the cluster stops advertising it.
 */
export class ServerAddressList extends Servers {
  /** When each address stopped being advertised, on the `performance.now()` clock. */
  readonly #withdrawnAtMs = new Map<string, number>()
  readonly #first: ServerAddress | undefined
  /** Whether the first configured address is tried before all others. */
  prefersFirst = false

  constructor(given: ReadonlyArray<string>) {
    super({ randomize: false })
    const order = shuffled(given)
    this.setServers(order)
    this.#first = this.getServers()[order.indexOf(given[0] ?? "")]
  }

  get preferred(): ServerAddress | undefined {
    return this.prefersFirst ? this.#first : undefined
  }

  copy(): ServerAddressList {
    const copy = new ServerAddressList(this.getServers().map(({ listen }) => listen))
    // Certificates are checked against the host name that resolved to the address.
    for (const address of copy.getServers()) address.tlsName = this.find(address)?.tlsName ?? ""
    return copy
  }

  override update(info: ServerInfo, encrypted?: boolean): ReturnType<Servers["update"]> {
    const changes = super.update(info, encrypted)
    for (const address of changes.added) this.#withdrawnAtMs.delete(address)
    for (const address of changes.deleted)
      if (!this.#withdrawnAtMs.has(address)) this.#withdrawnAtMs.set(address, performance.now())
    return changes
  }

  /**
   * The known addresses in dial order: the preferred one first, the current one last, and the rest shuffled
   * to spread clients across servers.
   */
  get dialOrder(): ReadonlyArray<ServerAddress> {
    const current = this.getCurrentServer()
    const others = this.getServers().filter((address) => address !== current)
    const all = [...shuffled(others), current]
    const { preferred } = this
    return preferred === undefined ? all : [preferred, ...all.filter((address) => address !== preferred)]
  }

  /**
   * Adds back to the list the addresses that the cluster recently stopped advertising. These addresses stay
   * in the list until a server advertises a new set of addresses.
   */
  restoreWithdrawn(): void {
    const nowMs = performance.now()
    for (const [address, sinceMs] of this.#withdrawnAtMs) {
      if (nowMs - sinceMs > WITHDRAWN_RETENTION_MS) this.#withdrawnAtMs.delete(address)
      else if (!this.getServers().some(({ listen }) => listen === address)) this.addServer(address, true)
    }
  }
}

/**
 * Splits comma-separated server URLs, and strips credentials and trailing slashes. The NATS client library
 * expects only host and port, and would mistake part of a password for the port.
 */
export function parseServerAddresses(servers: string | ReadonlyArray<string>): ReadonlyArray<string> {
  const texts = typeof servers === "string" ? [servers] : servers
  return texts
    .flatMap((text) => text.split(","))
    .map((text) => text.trim())
    .filter((text) => text !== "")
    .map((text) => text.replace(/^([a-z]+:\/\/)?(.*@)?/i, "$1").replace(/\/+$/, ""))
}

function shuffled<Item>(items: ReadonlyArray<Item>): Array<Item> {
  const order: Array<Item> = []
  for (const item of items) order.splice(randomInt(order.length + 1), 0, item)
  return order
}
