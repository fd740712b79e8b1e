import type { ReplicaId } from "@lockstep/core"
import type { TransferReply } from "../../protocol/checkpoint.ts"
import { CheckpointDownload } from "../../storage/checkpoint-download.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import type { CheckpointMergeEntry } from "./checkpoint-merge-entry.ts"
import type { ReplicaStore } from "./store.ts"
import { decodeSnapshot, type Snapshot } from "./snapshot.ts"

/**
 * Fetches the rows of a peer's checkpoint that differ from this replica's, so that they can be merged into
 * the local state.
 */
export class CheckpointFetch {
  readonly from: ReplicaId
  readonly #fetch: CheckpointDownload
  readonly #rows = new Map<string, Uint8Array>()
  #snapshot: Snapshot | undefined

  constructor(
    from: ReplicaId,
    of: { readonly checkpoint: number; readonly store: ReplicaStore; readonly nowMs: number },
  ) {
    this.from = from
    this.#fetch = new CheckpointDownload(from, {
      seq: of.checkpoint,
      staged: of.store.buckets(),
      read: (header) => (this.#snapshot = decodeSnapshot(header)),
      nowMs: of.nowMs,
    })
  }

  begin(): ReplicaOutput {
    return this.#fetch.begin()
  }

  isIdle(nowMs: number): boolean {
    return this.#fetch.isIdle(nowMs)
  }

  /**
   * Handles a transfer reply and returns the next requests to send, or `"gone"` if the peer has deleted the
   * checkpoint.
   */
  handleReply(answer: TransferReply, nowMs: number): ReadonlyArray<ReplicaOutput> | "gone" {
    const outputs = this.#fetch.handleReply(answer, nowMs)
    if (outputs === "gone") return outputs
    return outputs.filter((output) => {
      if (output._tag !== "Stage") return true
      for (const [id, bytes] of output.bucket.rows) this.#rows.set(id, Buffer.from(bytes))
      return false
    })
  }

  /** The fetched state, or undefined while the transfer is incomplete. */
  get complete(): Omit<CheckpointMergeEntry, "position"> | undefined {
    if (this.#fetch.complete === undefined || this.#snapshot === undefined) return undefined
    const { seen, ms } = this.#snapshot
    return { seen, ms, rows: [...this.#rows] }
  }
}
