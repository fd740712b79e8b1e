import {
  type CheckpointChanges,
  type CheckpointOutput,
  ROW_OVERHEAD_BYTES,
} from "../../protocol/checkpoint.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"

type Persist = CheckpointOutput & { readonly _tag: "Persist" }

/**
 * Passes checkpoints to the disk, and counts those that it has yet to write.
 *
 * The queue keeps the disk from merging the checkpoint that another build takes over from with the next one. With a
 * quorum of one, that checkpoint can be lost with its only holder, and only a replay of the old build can store it again.
 */
export class PersistQueue {
  /** The position of that checkpoint. */
  neededSeq: number | undefined
  readonly #isPaused: () => boolean
  readonly #held: Array<Persist> = []
  #isWritingNeeded = false
  #unwritten: ReadonlyArray<{ readonly seq: number; readonly bytes: number }> = []
  #unwrittenBytes = 0

  /** No checkpoint reaches the disk while the queue `isPaused`. */
  constructor(isPaused: () => boolean) {
    this.#isPaused = isPaused
  }

  /** The memory of the checkpoints that wait for the disk. It is 0 while they wait for something else. */
  get unwrittenBytes(): number {
    return this.#unwrittenBytes > 0 && !this.#isPaused() ? this.#unwrittenBytes : 0
  }

  add(persist: Persist, outputs: Array<ReplicaOutput>): void {
    this.#count(persist.changes)
    this.#held.push(persist)
    this.flush(outputs)
  }

  /** Writes the checkpoint that the replica starts from, even while the queue is paused. */
  addFirst(changes: CheckpointChanges, outputs: Array<ReplicaOutput>): void {
    this.#count(changes)
    outputs.push({ _tag: "Persist", changes })
  }

  #count(changes: CheckpointChanges): void {
    const bytes = sizeOf(changes)
    this.#unwritten = [...this.#unwritten, { seq: changes.seq, bytes }]
    this.#unwrittenBytes += bytes
  }

  /** Stops counting the checkpoints up to `seq`, which the disk has written. */
  written(seq: number): void {
    this.#unwritten = this.#unwritten.filter((one) => one.seq > seq)
    this.#unwrittenBytes = this.#unwritten.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  persisted(seq: number, outputs: Array<ReplicaOutput>): void {
    if (seq >= (this.neededSeq ?? 0)) this.#isWritingNeeded = false
    this.flush(outputs)
  }

  flush(outputs: Array<ReplicaOutput>): void {
    while (!this.#isWritingNeeded && !this.#isPaused()) {
      const next = this.#held.shift()
      if (next === undefined) return
      outputs.push(next)
      this.#isWritingNeeded = next.changes.seq === this.neededSeq
    }
  }
}

function sizeOf({ rows }: CheckpointChanges): number {
  let bytes = ROW_OVERHEAD_BYTES * rows.size
  for (const row of rows.values()) bytes += row?.length ?? 0
  return bytes
}
