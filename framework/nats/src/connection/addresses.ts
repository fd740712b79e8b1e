import { randomInt } from "node:crypto"
import { type ServerInfo, Servers } from "@nats-io/transport-node"

/** One address, as the client library knows it. */
export type Address = ReturnType<Servers["getServers"]>[number]

/** An address that servers announce no longer is still tried for so long where no other answers, milliseconds. */
const FORMER_MS_MAX = 5 * 60_000

/**
 * The addresses that were given, for ever, and those that servers announce, as long as they do. A server that is cut off from the others announces them no longer,
 * and is to be left for them: so they are remembered for a while.
 */
export class Addresses extends Servers {
  /** When an address was missing first, by `performance.now()`. */
  readonly #formerMs = new Map<string, number>()
  readonly #first: Address | undefined
  /** Whether the first given address is tried before all others. */
  prefersFirst = false

  constructor(given: ReadonlyArray<string>) {
    super({ randomize: false })
    const order = shuffled(given)
    this.setServers(order)
    this.#first = this.getServers()[order.indexOf(given[0] ?? "")]
  }

  get preferred(): Address | undefined {
    return this.prefersFirst ? this.#first : undefined
  }

  copy(): Addresses {
    const copy = new Addresses(this.getServers().map(({ listen }) => listen))
    // a certificate is for the name that led to the address
    for (const address of copy.getServers()) address.tlsName = this.find(address)?.tlsName ?? ""
    return copy
  }

  override update(info: ServerInfo, encrypted?: boolean): ReturnType<Servers["update"]> {
    const changes = super.update(info, encrypted)
    for (const address of changes.added) this.#formerMs.delete(address)
    for (const address of changes.deleted)
      if (!this.#formerMs.has(address)) this.#formerMs.set(address, performance.now())
    return changes
  }

  /** Those that are known now: a preferred one first, the current one last, and the others in any order: so that not everybody goes to the same server. */
  get known(): ReadonlyArray<Address> {
    const current = this.getCurrentServer()
    const others = this.getServers().filter((address) => address !== current)
    const all = [...shuffled(others), current]
    const { preferred } = this
    return preferred === undefined ? all : [preferred, ...all.filter((address) => address !== preferred)]
  }

  /** Those that were announced until lately: they are known again, until a server announces others. */
  recall(): void {
    const nowMs = performance.now()
    for (const [address, sinceMs] of this.#formerMs) {
      if (nowMs - sinceMs > FORMER_MS_MAX) this.#formerMs.delete(address)
      else if (!this.getServers().some(({ listen }) => listen === address)) this.addServer(address, true)
    }
  }
}

/** One text may name several, with commas. The client library wants host and port, and looks for the port in a password, too. */
export function addressesIn(servers: string | ReadonlyArray<string>): ReadonlyArray<string> {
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
