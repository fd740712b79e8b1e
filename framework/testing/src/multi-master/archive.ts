import { decodeOutcomes } from "@lockstep/core"
import {
  decodeJoin,
  decodeOperationRecord,
  type ReplicaInput,
  type ReplicaOutput,
} from "@lockstep/replication"
import { VersionVector } from "@lockstep/replication/merging"
import { type Deed, isAccount } from "./deeds.ts"

/** Whoever looks into all journals, and so knows what was done, and on whose disks that certainly is. */
export class Archive {
  readonly deeds = new Map<string, Deed>()
  /** What may have been on no disk but one that was robbed. */
  readonly robbed = new Set<string>()
  /** What any record has called stable. */
  readonly folded = new VersionVector()
  readonly #disks: ReadonlyArray<Disk>
  /** The deeds in a record, by its bytes: every replica writes it down, and reads it again in each life. */
  readonly #records = new Map<string, ReadonlyArray<string>>()

  constructor(replicas: number) {
    this.#disks = Array.from({ length: replicas }, () => new Disk())
  }

  /** A life begins with this journal. */
  begins(replica: number, journal: ReadonlyArray<Uint8Array>): void {
    const disk = this.#disks[replica]
    if (disk === undefined) return
    disk.writes = []
    if (disk.isRobbed) this.robs(replica)
    for (const bytes of journal) for (const deed of this.#read(bytes, replica)) disk.keep(deed)
  }

  hears(replica: number, input: ReplicaInput): void {
    if (input._tag === "Journaled") this.#disks[replica]?.journaled(input.write)
  }

  says(replica: number, output: ReplicaOutput): void {
    if (output._tag !== "Journal") return
    const deeds = output.records.flatMap((bytes) => this.#read(bytes, replica))
    for (const deed of deeds) this.#disks[replica]?.had.add(deed)
    this.#disks[replica]?.writes.push({ write: output.write, deeds })
  }

  /** A disk loses something, and nobody can say what; or will, before a later life begins. */
  robs(replica: number): void {
    const disk = this.#disks[replica]
    if (disk === undefined) return
    disk.isRobbed = true
    disk.has.clear()
    for (const deed of disk.had) if (!this.#disks.some(({ has }) => has.has(deed))) this.robbed.add(deed)
  }

  #read(bytes: Uint8Array, replica: number): ReadonlyArray<string> {
    if (decodeJoin(bytes) !== undefined) return [] // what others had
    const text = Buffer.from(bytes).toString("latin1")
    const deeds = this.#records.get(text) ?? this.#decode(bytes, replica)
    this.#records.set(text, deeds)
    return deeds
  }

  #decode(bytes: Uint8Array, replica: number): ReadonlyArray<string> {
    const { outcomes, count, dot, after, stamp, stable } = decodeOperationRecord(bytes)
    const isAfterLoss = this.#disks[replica]?.isRobbed === true // its writer is the first to write it down
    this.folded.merge(stable)
    return decodeOutcomes(outcomes, count).flatMap((outcome, index) => {
      if (outcome._tag !== "Returned" || !isAccount(outcome.value)) return []
      const { value } = outcome
      if (!this.deeds.has(value.deed))
        this.deeds.set(value.deed, {
          ...value,
          saw: new Set(value.saw),
          dot,
          after,
          stamp,
          isAfterLoss,
          index,
        })
      return [value.deed]
    })
  }
}

/** What one replica has written, since the beginning; and what of it is certainly there. */
class Disk {
  readonly had = new Set<string>()
  readonly has = new Set<string>()
  isRobbed = false
  writes: Array<{ readonly write: number; readonly deeds: ReadonlyArray<string> }> = []

  keep(deed: string): void {
    this.had.add(deed)
    this.has.add(deed)
  }

  journaled(write: number): void {
    const open = this.writes.findIndex((other) => other.write > write)
    for (const { deeds } of this.writes.splice(0, open < 0 ? this.writes.length : open))
      for (const deed of deeds) this.has.add(deed)
  }
}
