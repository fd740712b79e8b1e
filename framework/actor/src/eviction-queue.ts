import { remainsOf } from "./actor-directory.ts"
import type { ResidentActor } from "./resident-actor.ts"

/** Estimated memory per actor beyond its state: wrapper objects, map and queue entries, and its key. */
export const IN_MEMORY_ACTOR_OVERHEAD_BYTES = 320

/** Whether the process is short of memory. */
export type MemoryLevel = "enough" | "low"

/**
 * Chooses which actors to evict from memory. Holds the in-memory actors that have a copy in a checkpoint, and
 * tracks their total size. The actor that was checkpointed longest ago is evicted first, which approximates
 * LRU order.
 */
export class EvictionQueue {
  readonly #bytesMax: number
  readonly #queue = new Set<ResidentActor>()
  /** Tombstones are rarely read again, so they leave as soon as they are stored. */
  readonly #tombstones = new Set<ResidentActor>()
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Records that the checkpoint at `seq` stores this actor in a row of `bytes` bytes, or 0 if it is deleted. */
  recordCheckpointed(resident: ResidentActor, bytes: number, seq: number): void {
    this.#forget(resident)
    if (bytes === 0) return
    resident.checkpointBytes = bytes + IN_MEMORY_ACTOR_OVERHEAD_BYTES
    resident.checkpointSeq = seq
    if (remainsOf(resident) !== undefined) return void this.#tombstones.add(resident)
    this.#queue.add(resident)
    this.#bytes += resident.checkpointBytes
  }

  /**
   * Evicts actors until the total size of the queued actors is within the memory limit. Considers only actors
   * that were stored by the checkpoint at log position `seq` or an earlier one. `tryEvict` removes an actor
   * from memory, or returns false to keep it. If memory is low, at least half of the total size goes, because
   * an object can take many times the size of its row.
   */
  evict(seq: number, memory: MemoryLevel, tryEvict: (resident: ResidentActor) => boolean): void {
    for (const resident of this.#tombstones) {
      if (resident.checkpointSeq > seq) break
      tryEvict(resident) // the next checkpoint records one that stays
      this.#tombstones.delete(resident)
    }
    const bytesMax = memory === "low" ? Math.min(this.#bytesMax, this.#bytes / 2) : this.#bytesMax
    for (const resident of this.#queue) {
      if (this.#bytes <= bytesMax || resident.checkpointSeq > seq) return
      if (tryEvict(resident)) this.#forget(resident)
    }
  }

  #forget(resident: ResidentActor): void {
    if (this.#tombstones.size > 0) this.#tombstones.delete(resident)
    if (this.#queue.delete(resident)) this.#bytes -= resident.checkpointBytes
  }
}
