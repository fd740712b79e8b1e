import type { Resident } from "./resident.ts"

/** Estimated memory per actor beyond its state: wrapper objects, map and queue entries, and its key. */
export const OVERHEAD_BYTES = 320

/**
 * Tracks the in-memory actors that a checkpoint also stores, and their total size. Evicts the least recently
 * checkpointed first, which approximates least recently used.
 */
export class Residents {
  readonly #bytesMax: number
  readonly #kept = new Set<Resident>()
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Records that the checkpoint at `seq` stores this actor in a row of `bytes` bytes. */
  kept(resident: Resident, bytes: number, seq: number): void {
    this.#forget(resident)
    resident.keptBytes = bytes + OVERHEAD_BYTES
    resident.keptSeq = seq
    this.#kept.add(resident)
    this.#bytes += resident.keptBytes
  }

  /**
   * Evicts actors stored by the checkpoint at `seq` or earlier, until the total is within the limit.
   * `tryEvict` removes an actor from memory, or returns false to keep it.
   */
  evict(seq: number, leave: (resident: Resident) => boolean): void {
    for (const resident of this.#kept) {
      if (this.#bytes <= this.#bytesMax || resident.keptSeq > seq) return
      if (leave(resident)) this.#forget(resident)
    }
  }

  #forget(resident: Resident): void {
    if (this.#kept.delete(resident)) this.#bytes -= resident.keptBytes
  }
}
