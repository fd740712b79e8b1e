import { Random } from "@lockstep/testing"
import type { ActorClass } from "lockstep"
import { startServer } from "lockstep/develop"
import { OPEN, type LinkConditions, TcpProxy } from "../chaos/proxy.ts"
import { HostGroup } from "../groups/hosts.ts"

const NAMES = ["r0", "r1", "r2"]

/** An in-process group whose replicas each reach the server through a proxy that can be cut or slowed. */
export class ProxiedGroup implements AsyncDisposable {
  readonly group: HostGroup
  readonly #proxies: ReadonlyMap<string, TcpProxy>
  readonly #rest: AsyncDisposable

  private constructor(group: HostGroup, proxies: ReadonlyMap<string, TcpProxy>, rest: AsyncDisposable) {
    this.group = group
    this.#proxies = proxies
    this.#rest = rest
  }

  /** Resolves when all replicas are in sync with a primary. */
  static async start(actor: ActorClass): Promise<ProxiedGroup> {
    await using stack = new AsyncDisposableStack()
    const server = stack.use(await startServer())
    const proxies = new Map<string, TcpProxy>()
    for (const name of NAMES)
      proxies.set(name, stack.use(await TcpProxy.listen(Number(new URL(server.url).port), new Random(name))))
    const hosting = (replica: string) => ({ servers: `nats://127.0.0.1:${proxies.get(replica)?.port}` })
    const group = stack.use(await HostGroup.start([actor], { server, hosting }))
    await group.abreast()
    return new ProxiedGroup(group, proxies, stack.move())
  }

  /** Holds back all traffic to and from this replica. */
  cut(replica: string): void {
    this.slow(replica, { ...OPEN, silent: true })
  }

  slow(replica: string, passage: LinkConditions): void {
    for (const direction of ["forth", "back"] as const) this.#proxies.get(replica)?.set(direction, passage)
  }

  /** Drops the held traffic, and lets the replica reconnect. */
  mend(replica: string): void {
    this.slow(replica, OPEN)
    this.#proxies.get(replica)?.reset()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const name of NAMES) this.mend(name)
    await this.#rest[Symbol.asyncDispose]()
  }
}
