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
  /** The later checkpoints, while that one is being written. */
  #held: Array<Persist> | undefined

  add(persist: Persist, outputs: Array<ReplicaOutput>): void {
    if (this.#held === undefined) outputs.push(persist)
    else this.#held.push(persist)
    if (persist.changes.seq === this.neededSeq) this.#held ??= []
  }

  persisted(seq: number, outputs: Array<ReplicaOutput>): void {
    if (this.#held === undefined || seq < (this.neededSeq ?? 0)) return
    outputs.push(...this.#held)
    this.#held = undefined
  }
}
