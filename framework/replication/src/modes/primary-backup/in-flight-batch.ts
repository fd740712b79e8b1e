import { ClientBatch } from "../../client/client-batch.ts"
import { ReplyAssembler } from "../../client/replies.ts"
import type { Reply } from "./request.ts"

/** A batch, or a request to open a session, that the client is sending and that awaits a reply. */
export class InFlightBatch<Call> extends ClientBatch<Call> {
  retryAtMs = 0
  sends = 0
  /** The deadline for which a `Withdraw` was already sent. */
  withdrawnMs: number | undefined
  /**
   * The term whose primary may have executed the batch. Undefined if no primary can have executed this
   * attempt.
   */
  sentInTerm: number | undefined
  /**
   * Whether the caller has retried the batch. An earlier attempt may then have executed it, regardless of how
   * this one ends.
   */
  isRetried = false
  /** Tokens of the copies that were sent for execution and that a replica may have received. */
  readonly copies = new Set<number>()
  readonly reply = new ReplyAssembler()

  /** Whether this is a command batch on its first attempt, so that a reply is expected soon. */
  get isPrompt(): boolean {
    return this.kind === "command" && !this.isRetried && this.sends <= 1
  }

  /** Whether a primary may have executed the batch. */
  get mayBeExecuted(): boolean {
    return this.kind === "command" && (this.isRetried || this.sentInTerm !== undefined)
  }

  /**
   * Whether the only copy of the batch went to the primary of `term`. With several copies, one may have been
   * executed and its result since evicted.
   */
  isOnlyCopyIn(term: number): boolean {
    return this.copies.size === 1 && !this.isRetried && this.sentInTerm === term
  }

  /**
   * Whether a reply from `term` belongs to a superseded attempt. The group may have lost the write that such
   * a reply reports.
   */
  isOutdated(term: number): boolean {
    return this.sentInTerm !== undefined && term < this.sentInTerm
  }

  /** Prepares a retry: the current primary executes the batch unless it has a record of it. */
  resetForRetry(): void {
    this.isRetried = true
    this.sentInTerm = undefined
    this.copies.clear()
    this.sends = 0
  }

  /** Forgets a copy that will never be executed. Returns true if it was the last copy. */
  discardCopy(copy: number | undefined): boolean {
    if (copy === undefined || !this.copies.delete(copy) || this.copies.size > 0) return false
    this.sentInTerm = undefined
    return true
  }

  /**
   * Handles an `Elsewhere` reply, forgetting the copies that it rules out. Returns whether the batch can be
   * sent as new to a later primary immediately.
   */
  handleRedirect({ term, copy, untouched }: Reply & { readonly _tag: "Elsewhere" }): boolean {
    const isLater = this.sentInTerm !== undefined && this.sentInTerm < term
    const isMeant = copy !== undefined && this.copies.has(copy)
    if (!untouched || !isLater || !isMeant) return this.discardCopy(copy) && isLater
    this.copies.clear()
    this.sentInTerm = undefined
    return true
  }
}
