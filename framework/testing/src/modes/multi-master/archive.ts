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

/** Reads all journals, and so knows what was done, and on whose disks it certainly is. */
export class Archive {
  readonly deeds = new Map<string, Deed>()
  /** What was on no disk but one that lost it. */
  readonly robbed = new Set<string>()
  /** What any disk has lost, even if others have it. */
  readonly dropped = new Set<string>()
  /** What any record has called stable. */
  readonly folded = new VersionVector()
  /** When a disk first lost something. */
  lossAtMs = Number.POSITIVE_INFINITY
  readonly #disks: ReadonlyArray<Disk>
  readonly #schedule: Schedule
  /** By their bytes: every replica writes a record down, and reads it again in each life. */
  readonly #records = new Map<string, OperationRecord>()

  constructor(replicas: number, schedule: Schedule) {
    this.#disks = Array.from({ length: replicas }, () => new Disk())
    this.#schedule = schedule
  }

  /** A life begins with this checkpoint and journal. */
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

  /** The disk is gone or damaged: nothing is certainly on it until its replica starts again. */
  robs(replica: number): void {
    this.endangers(replica)
    this.#reset(this.#disk(replica), new VersionVector())
  }

  /** A fault may take something from this disk. Without one, nothing that is missing there is excused. */
  endangers(replica: number): void {
    this.#disk(replica).isFaulty = true
  }

  /** From now on the replica may write without having seen what is stable, and cannot know that. */
  misleads(replica: number): void {
    this.#disk(replica).isMisled = true
  }

  /** The others stop waiting for this replica, also for what it has written already. */
  removed(replica: number): void {
    this.misleads(replica)
    for (const [name, deed] of this.deeds)
      if (deed.dot.writer.startsWith(`r${replica}~`)) this.deeds.set(name, { ...deed, isAfterLoss: true })
  }

  /** Notes what the other disks hold as this replica starts to recover. */
  recovers(replica: number, from: ReadonlyArray<number>): void {
    this.#disk(replica).owed = new Map(from.map((peer) => [this.#disk(peer), this.#disk(peer).has.copy()]))
  }

  /** Whether it has all of that which these peers still hold. */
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
    // its writer is the first to write it down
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
  /** What is certainly on it. */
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
