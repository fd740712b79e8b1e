import { type Connection, LogUnavailable, openConnection } from "@lockstep/nats"
import { serveStoredState } from "../backup/stored-state.ts"
import type { GroupHostOptions } from "./group-plan.ts"

/** Offers operators the stored state of the groups that a replica waits for because they do not exist. */
export class StoredStateServer {
  readonly #served = new Map<string, { readonly connection: Connection; readonly offer: Disposable }>()
  #isClosed = false

  /** Starts serving a group, unless it is served already. If the servers are unreachable, call again later. */
  async serve(options: GroupHostOptions): Promise<void> {
    if (this.#served.has(options.group)) return
    try {
      const name = `lockstep-replica-${options.replica}`
      const connection = await openConnection({ ...options, name }, undefined, "messages")
      this.#served.set(options.group, { connection, offer: serveStoredState(connection, options) })
      if (this.#isClosed) await this.stop(options.group)
    } catch (cause) {
      if (!(cause instanceof LogUnavailable)) throw cause
    }
  }

  serves(group: string): boolean {
    return this.#served.has(group)
  }

  async stop(group: string): Promise<void> {
    const served = this.#served.get(group)
    this.#served.delete(group)
    served?.offer[Symbol.dispose]()
    await served?.connection.close()
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all(Array.from(this.#served.keys(), (group) => this.stop(group)))
  }
}
