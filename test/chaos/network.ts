import { findFreePorts } from "@lockstep/nats"
import type { Random } from "@lockstep/testing"
import { type Direction, OPEN, type LinkConditions, TcpProxy } from "./proxy.ts"

/**
 * Which links a fault affects: all of a node's, or only a server's links to other servers, or only those to
 * replicas and clients.
 */
export type Scope = "all" | "servers" | "others"

/** One link of a node. */
interface Link {
  readonly proxy: TcpProxy
  /** The direction in which the node itself sends. */
  readonly out: Direction
}

/**
 * A proxied link from every server, replica and client to every server. No node knows the servers' real
 * addresses, so no traffic bypasses the proxies.
 */
export class Network implements AsyncDisposable {
  /** The servers' real ports, for clients and for routes. */
  readonly ports: ReadonlyArray<{ readonly client: number; readonly route: number }>
  readonly #parties = new Map<string, ReadonlyArray<TcpProxy>>()
  readonly #routes: ReadonlyArray<ReadonlyArray<TcpProxy | undefined>>

  private constructor(
    ports: Network["ports"],
    parties: ReadonlyArray<readonly [string, ReadonlyArray<TcpProxy>]>,
    routes: ReadonlyArray<ReadonlyArray<TcpProxy | undefined>>,
  ) {
    this.ports = ports
    this.#parties = new Map(parties)
    this.#routes = routes
  }

  /** Opens links for this many servers, and for the replicas and clients named in `parties`. */
  static async open(servers: number, parties: ReadonlyArray<string>, random: Random): Promise<Network> {
    const free = await findFreePorts(2 * servers)
    const ports = Array.from({ length: servers }, (_, i) => ({
      client: free[2 * i] ?? 0,
      route: free[2 * i + 1] ?? 0,
    }))
    const lines = await Promise.all(
      parties.map(
        async (party) =>
          [party, await Promise.all(ports.map(({ client }) => TcpProxy.listen(client, random)))] as const,
      ),
    )
    const routes = await Promise.all(
      ports.map((_, from) =>
        Promise.all(
          ports.map(async ({ route }, to) => (from === to ? undefined : TcpProxy.listen(route, random))),
        ),
      ),
    )
    return new Network(ports, lines, routes)
  }

  /** Returns the server URLs for this replica or client. */
  urls(party: string): ReadonlyArray<string> {
    const proxies = this.#parties.get(party)
    if (proxies === undefined) throw new Error(`Unknown replica or client ${party}.`)
    return proxies.map(({ port }) => `nats://127.0.0.1:${port}`)
  }

  /** Returns the server that this replica or client is connected to. */
  serverOf(party: string): number | undefined {
    const server = this.#parties.get(party)?.findIndex(({ connections }) => connections > 0) ?? -1
    return server < 0 ? undefined : server
  }

  /** Returns this server's route URLs. Its route to itself is not proxied. */
  routes(server: number): ReadonlyArray<string> {
    const proxies = this.#routes[server] ?? []
    return proxies.map((proxy, to) => `nats://127.0.0.1:${proxy?.port ?? this.ports[to]?.route}`)
  }

  /** Returns the number of proxied connections between two servers. */
  connectionsBetween(a: number, b: number): number {
    return (this.#routes[a]?.[b]?.connections ?? 0) + (this.#routes[b]?.[a]?.connections ?? 0)
  }

  /** Applies `passage` to the node's outbound traffic, inbound traffic, or both. */
  set(node: string | number, scope: Scope, ways: "out" | "in" | "both", passage: LinkConditions): void {
    for (const { proxy, out } of this.#linksOf(node, scope)) {
      const into = out === "forth" ? "back" : "forth"
      if (ways !== "in") proxy.set(out, passage)
      if (ways !== "out") proxy.set(into, passage)
    }
  }

  heal(node: string | number): void {
    this.set(node, "all", "both", OPEN)
  }

  reset(node: string | number, scope: Scope): void {
    for (const { proxy } of this.#linksOf(node, scope)) proxy.reset()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const all = [...this.#parties.values(), ...this.#routes].flat()
    await Promise.all(all.map(async (proxy) => proxy?.[Symbol.asyncDispose]()))
  }

  #linksOf(node: string | number, scope: Scope): ReadonlyArray<Link> {
    if (typeof node === "string")
      return (this.#parties.get(node) ?? []).map((proxy) => ({ proxy, out: "forth" }))
    const others = [...this.#parties.values()].map((proxies) => ({ proxy: proxies[node], out: "back" }))
    const servers = [
      ...(this.#routes[node] ?? []).map((proxy) => ({ proxy, out: "forth" })),
      ...this.#routes.map((proxies) => ({ proxy: proxies[node], out: "back" })),
    ]
    const lines = [...(scope === "servers" ? [] : others), ...(scope === "others" ? [] : servers)]
    return lines.filter((line): line is Link => line.proxy !== undefined)
  }
}
