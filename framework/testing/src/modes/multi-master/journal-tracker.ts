import { decodeOutcomes, invariant } from "@lockstep/core"
import {
  decodeCheckpointMergeEntry,
  decodeMultiMasterSnapshot,
  decodeOperationRecord,
  type OperationRecord,
  type ReplicaInput,
  type ReplicaOutput,
} from "@lockstep/replication"
import { VersionVector } from "@lockstep/replication/crdt"
import type { EventSchedule } from "../../scheduler/schedule.ts"
import { type WriteOp, isCrdtWorkloadCommandResult } from "../../crdt/write-ops.ts"

/**
 * Observes the journals of all replicas. Tracks every write, and which disks are certain to store that write.
 */
export class JournalTracker {
  readonly ops = new Map<string, WriteOp>()
  /** Ids of the writes that are permanently lost, because the last disk that stored them lost its data. */
  readonly lostEverywhere = new Set<string>()
  /** Ids of the writes that some disk lost, even if other disks still hold them. */
  readonly lostSomewhere = new Set<string>()
  /**
   * The writes that replicas may have pruned. A write is added as soon as any journal record states that
   * all replicas have received the write.
   */
  readonly pruned = new VersionVector()
  /** Simulated time of the first loss of a write from any disk. Infinity if no disk has lost a write. */
  lossAtMs = Number.POSITIVE_INFINITY
  readonly #disks: ReadonlyArray<TrackedDisk>
  readonly #schedule: EventSchedule
  /**
   * Cache of decoded journal records, keyed by their encoded bytes. The same bytes recur often, because every
   * replica stores every record and reads its journal again at each start.
   */
  readonly #records = new Map<string, OperationRecord>()

  constructor(replicas: number, schedule: EventSchedule) {
    this.#disks = Array.from({ length: replicas }, () => new TrackedDisk())
    this.#schedule = schedule
  }

  /**
   * Called when a replica starts. Recomputes which writes the replica's disk holds, from the checkpoint
   * header and the journal records that the replica found on that disk.
   */
  onReplicaStart(replica: number, header: Uint8Array | undefined, journal: ReadonlyArray<Uint8Array>): void {
    const disk = this.#disk(replica)
    const snapshot = header && decodeMultiMasterSnapshot(header)
    const has = snapshot?.seen.vector ?? new VersionVector()
    let position = snapshot?.position ?? 0
    for (const bytes of journal) {
      const join = decodeCheckpointMergeEntry(bytes)
      if (join === undefined) {
        const { dot, after } = this.#read(bytes, replica)
        if (dot.seq !== has.last(dot.writer) + 1 || !has.covers(after)) continue
        has.raise(dot)
      } else if (join.position === position + 1) has.merge(join.seen.vector)
      else continue
      position++
    }
    this.#reset(disk, has)
  }

  onInput(replica: number, input: ReplicaInput): void {
    if (input._tag === "Journaled") this.#disk(replica).journaled(input.write)
  }

  onOutput(replica: number, output: ReplicaOutput): void {
    if (output._tag !== "Journal") return
    const adds = new VersionVector()
    for (const bytes of output.records) {
      const join = decodeCheckpointMergeEntry(bytes)
      if (join === undefined) adds.raise(this.#read(bytes, replica).dot)
      else adds.merge(join.seen.vector)
    }
    this.#disk(replica).writes.push({ write: output.write, adds })
  }

  /**
   * Records that the replica's disk was erased or corrupted. The tracker treats the disk as empty until the
   * replica restarts.
   */
  onDiskLoss(replica: number): void {
    this.markDiskFaulty(replica)
    this.#reset(this.#disk(replica), new VersionVector())
  }

  /**
   * Records that an injected fault may destroy data on this replica's disk. The checkers accept missing data
   * only on disks that were marked in this way.
   */
  markDiskFaulty(replica: number): void {
    this.#disk(replica).isFaulty = true
  }

  /**
   * Tells the checkers to accept additional results for this replica's future writes. Call this method after
   * an event such as a disk rollback. The replica may then make writes without having seen operations that
   * its peers have already pruned, which can change how conflicts are resolved.
   */
  allowStaleWrites(replica: number): void {
    this.#disk(replica).mayWriteStale = true
  }

  /**
   * Records that the replica was removed from the roster. The remaining replicas then prune operations
   * without waiting for the removed replica. A write from the removed replica may therefore arrive after the
   * operations that it conflicts with were pruned. The checkers accept additional results for all past and
   * future writes of the removed replica.
   */
  onRemoved(replica: number): void {
    this.allowStaleWrites(replica)
    for (const [name, deed] of this.ops)
      if (deed.dot.writer.startsWith(`r${replica}~`)) this.ops.set(name, { ...deed, isAfterLoss: true })
  }

  /**
   * Called when `replica` starts to recover from a disk loss. Remembers which writes each peer in `from`
   * stores at this moment, so that `hasRecovered` can later check that `replica` fetched all those writes.
   */
  onRecoveryStart(replica: number, from: ReadonlyArray<number>): void {
    this.#disk(replica).owed = new Map(from.map((peer) => [this.#disk(peer), this.#disk(peer).has.copy()]))
  }

  /**
   * Returns whether `replica` has every write that the peers in `from` stored when `replica` began to
   * recover. Ignores a peer that has itself lost data since then.
   */
  hasRecovered(replica: number, from: ReadonlyArray<number>): boolean {
    const { owed, has } = this.#disk(replica)
    return from.every((peer) => has.covers(owed.get(this.#disk(peer)) ?? has))
  }

  /** Returns whether the replica has applied all of `writes`, even if its journal has not synced them yet. */
  hasApplied(replica: number, writes: VersionVector): boolean {
    const disk = this.#disk(replica)
    const applied = disk.has.copy()
    for (const { adds } of disk.writes) applied.merge(adds)
    return applied.covers(writes)
  }

  #reset(disk: TrackedDisk, has: VersionVector): void {
    const had = disk.has
    disk.has = has
    disk.writes = []
    if (!disk.isFaulty || has.covers(had)) return
    this.lossAtMs = Math.min(this.lossAtMs, this.#schedule.nowMs)
    for (const other of this.#disks) other.owed.delete(disk)
    for (const { deed, dot } of this.ops.values()) {
      if (!had.has(dot) || has.has(dot)) continue
      this.lostSomewhere.add(deed)
      if (!this.#disks.some((other) => other.has.has(dot))) this.lostEverywhere.add(deed)
    }
  }

  #disk(replica: number): TrackedDisk {
    const disk = this.#disks[replica]
    invariant(disk !== undefined, "every simulated replica must have a disk")
    return disk
  }

  #read(bytes: Uint8Array, replica: number): OperationRecord {
    const text = Buffer.from(bytes).toString("latin1")
    const known = this.#records.get(text)
    if (known !== undefined) return known
    const record = decodeOperationRecord(bytes)
    this.#records.set(text, record)
    const { outcomes, count, dot, after, stamp, stable } = record
    // the record's writer is the first replica to journal it
    const origin = {
      dot,
      after,
      stamp,
      atMs: this.#schedule.nowMs,
      isAfterLoss: this.#disk(replica).mayWriteStale,
    }
    this.pruned.merge(stable)
    for (const [index, outcome] of decodeOutcomes(outcomes, count).entries()) {
      if (outcome._tag !== "Returned" || !isCrdtWorkloadCommandResult(outcome.value)) continue
      const { value } = outcome
      this.ops.set(value.deed, { ...value, ...origin, saw: new Set(value.saw), index })
    }
    return record
  }
}

class TrackedDisk {
  /** The writes that are definitely on this disk. */
  has = new VersionVector()
  owed = new Map<TrackedDisk, VersionVector>()
  isFaulty = false
  mayWriteStale = false
  writes: Array<{ readonly write: number; readonly adds: VersionVector }> = []

  journaled(write: number): void {
    const open = this.writes.findIndex((other) => other.write > write)
    for (const { adds } of this.writes.splice(0, open < 0 ? this.writes.length : open)) this.has.merge(adds)
  }
}
