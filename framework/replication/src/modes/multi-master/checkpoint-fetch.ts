import type { ReplicaId } from "@lockstep/core"
import type { TransferAnswer } from "../../protocol/checkpoint.ts"
import { Fetch } from "../../storage/fetch.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import type { Join } from "./join.ts"
import type { Ledger } from "./ledger.ts"
import { decodeSnapshot, type Snapshot } from "./snapshot.ts"

/**
 * Fetches the rows of a peer's checkpoint that differ from this replica's, so that they can be merged into
 * the local state.
 */
export class CheckpointFetch {
  readonly from: ReplicaId
  readonly #fetch: Fetch
  readonly #rows = new Map<string, Uint8Array>()
  #snapshot: Snapshot | undefined

  constructor(
    from: ReplicaId,
    of: { readonly checkpoint: number; readonly ledger: Ledger; readonly nowMs: number },
  ) {
    this.from = from
    this.#fetch = new Fetch(from, {
      seq: of.checkpoint,
      staged: of.ledger.buckets(),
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
  answered(answer: TransferAnswer, nowMs: number): ReadonlyArray<ReplicaOutput> | "gone" {
    const outputs = this.#fetch.answered(answer, nowMs)
    if (outputs === "gone") return outputs
    return outputs.filter((output) => {
      if (output._tag !== "Stage") return true
      for (const [id, bytes] of output.bucket.rows) this.#rows.set(id, Buffer.from(bytes))
      return false
    })
  }

  /** The fetched state, or undefined while the transfer is incomplete. */
  get complete(): Omit<Join, "position"> | undefined {
    if (this.#fetch.complete === undefined || this.#snapshot === undefined) return undefined
    const { seen, ms } = this.#snapshot
    return { seen, ms, rows: [...this.#rows] }
  }
}
