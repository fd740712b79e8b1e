import { Partition, type Roster } from "@lockstep/core"
import { type Connection, type GroupDescriptor, readRoster } from "@lockstep/nats"
import type { KnownGroup } from "../group/known-group.ts"

const WATCH_MS = 1000

/** The cache and the callback that receive polled rosters. */
interface Followers {
  readonly known: KnownGroup | undefined
  readonly onRoster: (partition: Partition, roster: Roster) => void
}

/** Polls the rosters in the logs' stream metadata, for a replica that does not read the log. */
export class RosterWatch {
  readonly #connection: Connection
  readonly #followers: Followers
  readonly #timer = setTimeout(() => void this.#look(), WATCH_MS).unref()
  #group: GroupDescriptor
  /** The descriptor last written to disk. */
  #kept: GroupDescriptor
  #isClosed = false

  constructor(connection: Connection, group: GroupDescriptor, followers: Followers) {
    this.#connection = connection
    this.#group = this.#kept = group
    this.#followers = followers
  }

  /** The group descriptor, with the latest rosters seen. */
  get group(): GroupDescriptor {
    return this.#group
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
  }

  async #look(): Promise<void> {
    // Ignore failures while the log is unavailable. Peers may deliver the roster in the meantime.
    await Promise.allSettled(this.#group.rosters.map((known, index) => this.#read(Partition(index), known)))
    if (this.#isClosed) return
    this.#timer.refresh()
    try {
      if (this.#kept !== this.#group) this.#followers.known?.write(this.#group)
      this.#kept = this.#group
    } catch {
      // The next poll retries the write. The journal reports disk failures.
    }
  }

  async #read(partition: Partition, known: Roster): Promise<void> {
    const roster = await readRoster(this.#connection, { group: this.#group.group, partition })
    if (this.#isClosed || roster.epoch < known.epoch) return
    if (roster.epoch > known.epoch)
      this.#group = { ...this.#group, rosters: this.#group.rosters.with(partition, roster) }
    this.#followers.onRoster(partition, roster)
  }
}
