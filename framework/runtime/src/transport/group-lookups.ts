import type { GroupName } from "@lockstep/core"
import { type Connection, describeGroup, type GroupDescriptor } from "@lockstep/nats"

type Listener = (found: GroupDescriptor) => void

/**
 * Reads the descriptors of groups for all partitions that share a connection. A descriptor takes one request per
 * partition, so each result goes to every listener that has ever asked for that group.
 */
export class GroupLookups {
  static readonly #byConnection = new WeakMap<Connection, GroupLookups>()
  readonly #describe: (group: GroupName) => Promise<GroupDescriptor>
  readonly #listeners = new Map<GroupName, Set<Listener>>()
  readonly #running = new Set<GroupName>()

  constructor(describe: (group: GroupName) => Promise<GroupDescriptor>) {
    this.#describe = describe
  }

  static of(connection: Connection): GroupLookups {
    const lookups =
      this.#byConnection.get(connection) ?? new GroupLookups((group) => describeGroup(connection, group))
    this.#byConnection.set(connection, lookups)
    return lookups
  }

  /** Starts a lookup in the background, unless one is running. A failure is not reported. */
  lookUp(group: GroupName, listener: Listener): void {
    const listeners = this.#listeners.get(group) ?? new Set()
    this.#listeners.set(group, listeners.add(listener))
    if (this.#running.has(group)) return
    this.#running.add(group)
    void this.#describe(group)
      .then(
        (found) => listeners.forEach((each) => each(found)),
        () => undefined,
      )
      .finally(() => this.#running.delete(group))
  }

  remove(listener: Listener): void {
    for (const listeners of this.#listeners.values()) listeners.delete(listener)
  }
}
