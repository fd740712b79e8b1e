import { ClientBatch } from "../../client/client-batch.ts"
import { ReplyAssembler } from "../../client/replies.ts"
import type { Reply } from "./request.ts"

/** A batch, or a request to open a session, that the client is sending and that awaits a reply. */
export class InFlightBatch<Call> extends ClientBatch<Call> {
  retryAtMs = 0
  sends = 0
  /**
   * The deadline for which the client has already asked the primary to cancel the batch (`Withdraw`).
   * Prevents a second cancel request for the same deadline. Undefined if the client has sent no cancel
   * request.
   */
  withdrawnMs: number | undefined
  /**
   * The term in which the client last asked a primary to execute the batch. Undefined if no primary can have
   * executed the batch during the current attempt.
   */
  sentInTerm: number | undefined
  /**
   * Whether the caller has retried the batch after an unknown outcome. If so, the earlier attempt may have
   * executed the batch, even if the current attempt is refused.
   */
  isRetried = false
  /**
   * The ids of this batch's execution requests that a replica may have received. Each send or resend has its
   * own id.
   */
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
   * Whether the primary of `term` is the only replica that can have received the batch, and can have received
   * it only once. Only then does a "session expired" reply prove that the batch never ran. With several
   * transmissions, a primary may have executed an earlier transmission and then evicted the result.
   */
  isOnlyCopyIn(term: number): boolean {
    return this.copies.size === 1 && !this.isRetried && this.sentInTerm === term
  }

  /**
   * Whether a reply from the primary of `term` is outdated, because the client has since sent the batch to
   * the primary of a later term. The write that an outdated reply reports may have been lost in the failover.
   */
  isOutdated(term: number): boolean {
    return this.sentInTerm !== undefined && term < this.sentInTerm
  }

  /**
   * Resets the send state after the caller has asked for a retry. The next send asks the current primary to
   * execute the batch, unless that primary already has a record of the batch.
   */
  resetForRetry(): void {
    this.isRetried = true
    this.sentInTerm = undefined
    this.copies.clear()
    this.sends = 0
  }

  /**
   * Forgets one transmission (`copy`) of the batch that is known never to be executed. Returns true if no
   * other transmission is outstanding.
   */
  discardCopy(copy: number | undefined): boolean {
    if (copy === undefined || !this.copies.delete(copy) || this.copies.size > 0) return false
    this.sentInTerm = undefined
    return true
  }

  /**
   * Forgets the transmissions to the primary of `term`, which never started the batch. Returns true if there
   * were any, and the client can therefore send the batch again.
   */
  discardCopiesOf(term: number): boolean {
    if (this.sentInTerm !== term) return false
    this.copies.clear()
    this.sentInTerm = undefined
    return true
  }

  /**
   * Handles a redirect (`Elsewhere`) reply. The reply may prove that some transmissions of this batch will
   * never be executed, and the method forgets those transmissions. Returns true if the client can send the
   * batch to the new primary immediately. This requires that the reply names a later term, and that no
   * transmission can have been executed.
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
