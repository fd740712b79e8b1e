import type { BucketRequest } from "../protocol/checkpoint.ts"
import { PartAssembler } from "../wire/part-assembler.ts"

/** Ticks without data from a peer before the request is resent, in case a reply was lost. */
const REQUEST_RETRY_TICKS = 2

/** Tracks the download from one peer during a state transfer. */
export class PeerDownloadProgress {
  /** Parts of incomplete buckets, by bucket index. */
  readonly #parts = new Map<number, PartAssembler>()
  /** Whether the peer has sent new data since the last request. */
  #hasMore = false
  /** Ticks since new data last arrived. */
  idleTicks = 0

  /**
   * Adds one part of the peer's copy or shard of a bucket. Returns the complete bytes once all parts have
   * arrived.
   */
  add(piece: {
    readonly index: number
    readonly part: number
    readonly parts: number
    readonly bytes: Uint8Array
  }): Uint8Array | undefined {
    let parts = this.#parts.get(piece.index)
    if (parts?.count !== piece.parts) this.#parts.set(piece.index, (parts = new PartAssembler(piece.parts)))
    if (parts.add(piece.part, piece.bytes)) {
      this.idleTicks = 0
      this.#hasMore = true
    }
    const whole = parts.whole()
    if (whole !== undefined) this.#parts.delete(piece.index)
    return whole
  }

  /** Returns the request for a bucket, starting at its first missing part. */
  requestFor(index: number): BucketRequest {
    return { index, part: this.#parts.get(index)?.firstMissing ?? 0 }
  }

  requestSent(): void {
    this.#hasMore = false
  }

  /**
   * Whether the last request brought new data. If not, the next request waits for a tick, to avoid a busy
   * loop with a peer that sends nothing.
   */
  hasProgressed(): boolean {
    return this.#hasMore
  }

  /** Call once per tick. Returns whether to resend the request. */
  tick(): boolean {
    return ++this.idleTicks >= REQUEST_RETRY_TICKS
  }
}
