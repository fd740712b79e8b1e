import { Partition, type Roster } from "@lockstep/core"
import { type Connection, type GroupDescriptor, readRoster } from "@lockstep/nats"
import type { KnownGroup } from "../group/known-group.ts"

/** Between two looks, milliseconds. */
const WATCH_MS = 1000

/** Who learns of rosters. */
interface Followers {
  readonly known: KnownGroup | undefined
  readonly onRoster: (partition: Partition, roster: Roster) => void
}

/** For a replica that reads no log: looks from time to time at the copies of the rosters, which stand beside the logs. */
export class RosterWatch {
  readonly #connection: Connection
  readonly #followers: Followers
  readonly #timer = setTimeout(() => void this.#look(), WATCH_MS).unref()
  #group: GroupDescriptor
  /** As it is on the disk. */
  #kept: GroupDescriptor
  #isClosed = false

  constructor(connection: Connection, group: GroupDescriptor, followers: Followers) {
    this.#connection = connection
    this.#group = this.#kept = group
    this.#followers = followers
  }

  /** With the latest rosters that were seen. */
  get group(): GroupDescriptor {
    return this.#group
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
  }

  async #look(): Promise<void> {
    // a log that is away says nothing, and peers may tell meanwhile
    await Promise.allSettled(this.#group.rosters.map((known, index) => this.#read(Partition(index), known)))
    if (this.#isClosed) return
    this.#timer.refresh()
    try {
      if (this.#kept !== this.#group) this.#followers.known?.write(this.#group)
      this.#kept = this.#group
    } catch {
      // it is tried again; the journal tells of a disk that refuses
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
