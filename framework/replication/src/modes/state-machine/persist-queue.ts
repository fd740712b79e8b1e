import type { CheckpointOutput } from "../../protocol/checkpoint.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"

type Persist = CheckpointOutput & { readonly _tag: "Persist" }

/**
 * Keeps the disk from merging one checkpoint with the next. With a quorum of one, the checkpoint that another build
 * takes over from can be lost with its only holder, and then only a replay of the old build can store it again.
 */
export class PersistQueue {
  /** The position of that checkpoint. */
  neededSeq: number | undefined
  readonly #isPaused: () => boolean
  readonly #held: Array<Persist> = []
  #isWritingNeeded = false

  /** No checkpoint reaches the disk while the queue `isPaused`. */
  constructor(isPaused: () => boolean) {
    this.#isPaused = isPaused
  }

  add(persist: Persist, outputs: Array<ReplicaOutput>): void {
    this.#held.push(persist)
    this.flush(outputs)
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
