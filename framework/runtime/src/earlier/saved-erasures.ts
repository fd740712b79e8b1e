import { type Entry, Partition, type ReplicaId, type Roster, SURGE_REPLICA } from "@lockstep/core"
import { ancestryOf, type Connection, describeGroup, type LogRef, searchLog } from "@lockstep/nats"
import { type ReplicationMode, STATE_MACHINE_ENTRIES } from "@lockstep/replication"

/** A replica repeats `ErasuresSaved` this often, so older entries say nothing new about the running ones. */
export const ANNOUNCE_EVERY_MS = 600_000

/**
 * Returns the partitions whose erased actors may have their only copy in this log, because too few of their voters have
 * said `ErasuresSaved`. Needs only the permission to read logs. Rejects with LogUnavailable.
 */
export async function findUnsavedPartitions(
  connection: Connection,
  log: LogRef,
  mode: ReplicationMode,
): Promise<ReadonlyArray<Partition>> {
  if (mode.traits.decides !== "votes") return []
  const group = await describeGroup(connection, log.group)
  if ((group.semantics ?? 0) >= 5) return []
  if (log.partition >= group.logIds.length) return [log.partition] // its split is not yet published
  const unsaved: Array<Partition> = []
  for (const partition of group.logIds.map((_, index) => Partition(index)))
    if (
      ancestryOf(group, partition).includes(log.partition) &&
      !(await hasSavers(connection, { group: log.group, partition }, mode.holders))
    )
      unsaved.push(partition)
  return unsaved
}

async function hasSavers(connection: Connection, log: LogRef, count: number): Promise<boolean> {
  const { reader } = await searchLog(connection, log, {
    begin: ({ roster }) => new SaverTally(roster, count),
    neededFrom: ({ isMet, spanMs }) => (isMet || spanMs > 2 * ANNOUNCE_EVERY_MS ? Infinity : undefined),
  })
  return reader.isMet
}

/** Counts the voters that have said `ErasuresSaved` in a part of the log. */
class SaverTally {
  /** The log time between the first and the last entry read. */
  spanMs = 0
  readonly #voters: ReadonlyArray<ReplicaId>
  readonly #count: number
  readonly #savers = new Set<ReplicaId>()
  #firstNs: bigint | undefined

  constructor({ voters }: Roster, count: number) {
    this.#voters = voters.filter((one) => one !== SURGE_REPLICA || voters.length < 2 * count)
    this.#count = count
  }

  get isMet(): boolean {
    return this.#voters.filter((one) => this.#savers.has(one)).length >= this.#count
  }

  read(entries: ReadonlyArray<Entry>): void {
    for (const entry of entries) {
      this.spanMs = Number(entry.timeNs - (this.#firstNs ??= entry.timeNs)) / 1e6
      const envelope = STATE_MACHINE_ENTRIES.read(entry)
      if (envelope?._tag === "ErasuresSaved") this.#savers.add(envelope.replica)
    }
  }
}
