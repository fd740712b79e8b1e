import type { ReplicaInput, ReplicaOutput } from "@lockstep/replication"
import { Checkpoints } from "./checkpoints.ts"

interface Written {
  readonly position: number
  readonly bytes: Uint8Array
}

type Write = ReplicaOutput & { readonly _tag: "Journal" | "Persist" }

/** One replica's durable storage. Unsynced writes are lost in a crash. */
export class Disk {
  checkpoints = new Checkpoints()
  journal: ReadonlyArray<Written> = []
  /** If true, writes stay pending. */
  isStuck = false
  /** If true, only the writes of checkpoints stay pending. */
  isWriterStuck = false
  #unsynced: Array<Write> = []

  /** Returns a point-in-time backup. */
  copy(): Disk {
    const copy = new Disk()
    copy.journal = this.journal
    copy.checkpoints = this.checkpoints.copy()
    return copy
  }

  write(write: Write): void {
    this.#unsynced.push(write)
  }

  /** Completes the oldest pending write and returns the input that notifies the replica. */
  sync(): ReplicaInput | undefined {
    const [next] = this.isBusy ? this.#unsynced.splice(this.#nextIndex, 1) : []
    if (next === undefined) return undefined
    if (next._tag === "Journal") {
      const { from, records, write } = next
      const written = records.map((bytes, i) => ({ position: from + i, bytes }))
      this.journal = [...this.journal.filter(({ position }) => position < from), ...written]
      return { _tag: "Journaled", write }
    }
    if (this.checkpoints.isFull) return this.sync()
    this.checkpoints.keep(next.changes)
    return { _tag: "Persisted", seq: next.changes.seq }
  }

  get isBusy(): boolean {
    return !this.isStuck && this.#nextIndex >= 0
  }

  get #nextIndex(): number {
    return this.#unsynced.findIndex(({ _tag }) => _tag === "Journal" || !this.isWriterStuck)
  }

  loseUnsynced(): void {
    this.#unsynced = []
  }

  trim(below: number): void {
    this.journal = this.journal.filter(({ position }) => position >= below)
  }
}
