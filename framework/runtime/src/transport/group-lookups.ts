import { type GroupName, Partition, type Roster } from "@lockstep/core"
import {
  type Connection,
  describeGroup,
  type GroupDescriptor,
  readStreamState,
  streamName,
} from "@lockstep/nats"
import type { PartitionAddress } from "@lockstep/replication"

type Listener = (found: GroupDescriptor) => void

interface GroupReader {
  describe(group: GroupName): Promise<GroupDescriptor>
  readLog(
    address: PartitionAddress,
  ): Promise<{ readonly logId: string; readonly roster: Roster; readonly partitions?: number }>
}

interface PlacedGroup {
  descriptor: GroupDescriptor
  /** For each partition, when the last attempt to read its roster has ended. */
  readonly readMs: Array<number>
  readonly reading: Map<Partition, Promise<void>>
  /** The partitions that have sent a packet since the last lookup. */
  readonly heard: Set<Partition>
}

/** Bounds the trust in a removed voter. It exceeds the interval between lookups, so a busy channel never waits. */
const ROSTER_AGE_MS_MAX = 15_000

/**
 * Reads the descriptors of groups for all partitions that share a connection. A descriptor takes one request per
 * partition, so each result goes to every listener that has ever asked for that group.
 *
 * A placed group also has processes in proportion to its partitions. After the first lookup, each of them therefore
 * reads only the rosters of the partitions that send to it.
 */
export class GroupLookups {
  static readonly #byConnection = new WeakMap<Connection, GroupLookups>()
  readonly #reader: GroupReader
  readonly #listeners = new Map<GroupName, Set<Listener>>()
  readonly #running = new Set<GroupName>()
  readonly #placed = new Map<GroupName, PlacedGroup>()

  constructor(reader: GroupReader) {
    this.#reader = reader
  }

  static of(connection: Connection): GroupLookups {
    const lookups =
      this.#byConnection.get(connection) ??
      new GroupLookups({
        describe: (group) => describeGroup(connection, group),
        readLog: ({ group, partition }) => readStreamState(connection, streamName(group, partition)),
      })
    this.#byConnection.set(connection, lookups)
    return lookups
  }

  /** Starts a lookup in the background, unless one is running. A failure is not reported. */
  lookUp(group: GroupName, listener: Listener): void {
    const listeners = this.#listeners.get(group) ?? new Set()
    this.#listeners.set(group, listeners.add(listener))
    if (this.#running.has(group)) return
    this.#running.add(group)
    void this.#read(group)
      .then(
        (found) => this.#announce(found),
        () => undefined,
      )
      .finally(() => this.#running.delete(group))
  }

  /** Notes a packet's sender. If its roster is too old to judge the packet, returns the promise of a fresh one. */
  noteSender({ group, partition }: PartitionAddress): Promise<void> | undefined {
    const placed = this.#placed.get(group)
    if (placed === undefined) return undefined
    placed.heard.add(partition)
    const isFresh = performance.now() - (placed.readMs[partition] ?? 0) < ROSTER_AGE_MS_MAX
    return isFresh ? undefined : this.#reread(placed, partition)
  }

  remove(listener: Listener): void {
    for (const listeners of this.#listeners.values()) listeners.delete(listener)
  }

  async #read(group: GroupName): Promise<GroupDescriptor> {
    const placed = this.#placed.get(group)
    if (placed !== undefined) {
      const partitions = [...placed.heard.add(Partition(0))] // the first log shows a restore or a split
      placed.heard.clear()
      await Promise.all(partitions.map((partition) => this.#reread(placed, partition)))
      if (this.#placed.has(group)) return placed.descriptor
    }
    const descriptor = await this.#reader.describe(group)
    const readMs = descriptor.placement?.founders.map(() => performance.now())
    if (readMs !== undefined)
      this.#placed.set(group, { descriptor, readMs, reading: new Map(), heard: new Set() })
    return descriptor
  }

  #reread(placed: PlacedGroup, partition: Partition): Promise<void> {
    const read = async (): Promise<void> => {
      const { group, logIds } = placed.descriptor
      // The known roster stays in use while the log is unavailable.
      const log = await this.#reader.readLog({ group, partition }).catch(() => undefined)
      placed.readMs[partition] = performance.now()
      placed.reading.delete(partition)
      if (log === undefined) return
      const { rosters } = placed.descriptor
      if (log.logId !== logIds[partition] || (log.partitions ?? 0) > logIds.length) this.#placed.delete(group)
      else if (log.roster.epoch > (rosters[partition]?.epoch ?? 0))
        this.#announce(
          (placed.descriptor = { ...placed.descriptor, rosters: rosters.with(partition, log.roster) }),
        )
    }
    const reading = placed.reading.get(partition) ?? read()
    placed.reading.set(partition, reading)
    return reading
  }

  #announce(found: GroupDescriptor): void {
    for (const listener of this.#listeners.get(found.group) ?? []) listener(found)
  }
}
