import { Partition, type Roster } from "@lockstep/core"
import { type Connection, type GroupDescriptor, readRosterFromStreamMetadata } from "@lockstep/nats"
import type { GroupDescriptorCache } from "../group/cached-group.ts"

const POLL_MS = 1000

/**
 * The receivers of the rosters (membership lists) that polling finds: the on-disk cache of the group's
 * configuration, and a callback.
 */
interface RosterListeners {
  readonly known: GroupDescriptorCache | undefined
  readonly onRoster: (partition: Partition, roster: Roster) => void
}

/**
 * Polls the NATS stream metadata for each partition's roster. A replica that does not read the log learns of
 * membership changes this way.
 */
export class RosterPoller {
  readonly #connection: Connection
  readonly #listeners: RosterListeners
  readonly #timer = setTimeout(() => void this.#poll(), POLL_MS).unref()
  #group: GroupDescriptor
  /** The descriptor last written to disk. */
  #persisted: GroupDescriptor
  #isClosed = false

  constructor(connection: Connection, group: GroupDescriptor, listeners: RosterListeners) {
    this.#connection = connection
    this.#group = this.#persisted = group
    this.#listeners = listeners
  }

  /** The group descriptor, with the latest rosters seen. */
  get group(): GroupDescriptor {
    return this.#group
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
  }

  async #poll(): Promise<void> {
    // Ignore failures while the log is unavailable. Peers may deliver the roster in the meantime.
    await Promise.allSettled(this.#group.rosters.map((known, index) => this.#read(Partition(index), known)))
    if (this.#isClosed) return
    this.#timer.refresh()
    try {
      if (this.#persisted !== this.#group) this.#listeners.known?.write(this.#group)
      this.#persisted = this.#group
    } catch {
      // The next poll retries the write. The journal reports disk failures.
    }
  }

  async #read(partition: Partition, known: Roster): Promise<void> {
    const roster = await readRosterFromStreamMetadata(this.#connection, {
      group: this.#group.group,
      partition,
    })
    if (this.#isClosed || roster.epoch < known.epoch) return
    if (roster.epoch > known.epoch)
      this.#group = { ...this.#group, rosters: this.#group.rosters.with(partition, roster) }
    this.#listeners.onRoster(partition, roster)
  }
}
