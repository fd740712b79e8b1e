import { decodeOutcomes, invariant } from "@lockstep/core"
import {
  decodeJoin,
  decodeMultiMasterSnapshot,
  decodeOperationRecord,
  type OperationRecord,
  type ReplicaInput,
  type ReplicaOutput,
} from "@lockstep/replication"
import { VersionVector } from "@lockstep/replication/crdt"
import type { Schedule } from "../../simulator/schedule.ts"
import { type Deed, isAccount } from "../../crdt/deeds.ts"

/** Observes all replicas' journals to track every write and the disks that definitely hold it. */
export class Archive {
  readonly deeds = new Map<string, Deed>()
  /** Ids of the writes whose only copy was on a disk that lost it. */
  readonly robbed = new Set<string>()
  /** Ids of the writes that some disk lost, even if other disks still hold them. */
  readonly dropped = new Set<string>()
  /** The writes that any record has declared stable, and that replicas may therefore have compacted. */
  readonly folded = new VersionVector()
  /** Time at which a disk first lost a write. */
  lossAtMs = Number.POSITIVE_INFINITY
  readonly #disks: ReadonlyArray<Disk>
  readonly #schedule: Schedule
  /**
   * Cache of decoded records by their bytes. Every replica journals each record and rereads it on each start.
   */
  readonly #records = new Map<string, OperationRecord>()

  constructor(replicas: number, schedule: Schedule) {
    this.#disks = Array.from({ length: replicas }, () => new Disk())
    this.#schedule = schedule
  }

  /**
   * Recomputes the contents of a replica's disk from the checkpoint header and journal that it starts with.
   */
  begins(replica: number, header: Uint8Array | undefined, journal: ReadonlyArray<Uint8Array>): void {
    const disk = this.#disk(replica)
    const snapshot = header && decodeMultiMasterSnapshot(header)
    const has = snapshot?.seen.vector ?? new VersionVector()
    let position = snapshot?.position ?? 0
    for (const bytes of journal) {
      const join = decodeJoin(bytes)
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

  hears(replica: number, input: ReplicaInput): void {
    if (input._tag === "Journaled") this.#disk(replica).journaled(input.write)
  }

  says(replica: number, output: ReplicaOutput): void {
    if (output._tag !== "Journal") return
    const adds = new VersionVector()
    for (const bytes of output.records) {
      const join = decodeJoin(bytes)
      if (join === undefined) adds.raise(this.#read(bytes, replica).dot)
      else adds.merge(join.seen.vector)
    }
    this.#disk(replica).writes.push({ write: output.write, adds })
  }

  /** Marks the disk as lost or corrupt. It counts as empty until its replica restarts. */
  robs(replica: number): void {
    this.endangers(replica)
    this.#reset(this.#disk(replica), new VersionVector())
  }

  /**
   * Notes that a fault may destroy data on this disk. Data missing from an unmarked disk is never excused.
   */
  endangers(replica: number): void {
    this.#disk(replica).isFaulty = true
  }

  /** Notes that, from now on, the replica may unknowingly write without having seen all stable writes. */
  misleads(replica: number): void {
    this.#disk(replica).isMisled = true
  }

  /**
   * Notes that the replica left the roster. Its peers stop waiting for it, so even its earlier writes may
   * arrive after compaction.
   */
  removed(replica: number): void {
    this.misleads(replica)
    for (const [name, deed] of this.deeds)
      if (deed.dot.writer.startsWith(`r${replica}~`)) this.deeds.set(name, { ...deed, isAfterLoss: true })
  }

  /** Records what the peers' disks hold when this replica starts to recover. */
  recovers(replica: number, from: ReadonlyArray<number>): void {
    this.#disk(replica).owed = new Map(from.map((peer) => [this.#disk(peer), this.#disk(peer).has.copy()]))
  }

  /**
   * Returns whether the replica has all writes that these peers held when its recovery started. Ignores peers
   * that have lost data since.
   */
  hasRecovered(replica: number, from: ReadonlyArray<number>): boolean {
    const { owed, has } = this.#disk(replica)
    return from.every((peer) => has.covers(owed.get(this.#disk(peer)) ?? has))
  }

  #reset(disk: Disk, has: VersionVector): void {
    const had = disk.has
    disk.has = has
    disk.writes = []
    if (!disk.isFaulty || has.covers(had)) return
    this.lossAtMs = Math.min(this.lossAtMs, this.#schedule.nowMs)
    for (const other of this.#disks) other.owed.delete(disk)
    for (const { deed, dot } of this.deeds.values()) {
      if (!had.has(dot) || has.has(dot)) continue
      this.dropped.add(deed)
      if (!this.#disks.some((other) => other.has.has(dot))) this.robbed.add(deed)
    }
  }

  #disk(replica: number): Disk {
    const disk = this.#disks[replica]
    invariant(disk !== undefined, "every replica has a disk")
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
      isAfterLoss: this.#disk(replica).isMisled,
    }
    this.folded.merge(stable)
    for (const [index, outcome] of decodeOutcomes(outcomes, count).entries()) {
      if (outcome._tag !== "Returned" || !isAccount(outcome.value)) continue
      const { value } = outcome
      this.deeds.set(value.deed, { ...value, ...origin, saw: new Set(value.saw), index })
    }
    return record
  }
}

class Disk {
  /** The writes that are definitely on this disk. */
  has = new VersionVector()
  owed = new Map<Disk, VersionVector>()
  isFaulty = false
  isMisled = false
  writes: Array<{ readonly write: number; readonly adds: VersionVector }> = []

  journaled(write: number): void {
    const open = this.writes.findIndex((other) => other.write > write)
    for (const { adds } of this.writes.splice(0, open < 0 ? this.writes.length : open)) this.has.merge(adds)
  }
}
