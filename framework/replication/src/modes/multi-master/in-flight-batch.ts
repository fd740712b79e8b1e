import type { ReplicaId } from "@lockstep/core"
import { ClientBatch } from "../../client/client-batch.ts"
import { ReplyAssembler } from "../../client/replies.ts"
import type { IncarnationId } from "./message.ts"

/** A replica and the id of one of its incarnations. */
export interface ReplicaIncarnation {
  readonly replica: ReplicaId
  readonly run: IncarnationId
}

/** A batch that the client is sending and that awaits a reply. */
export class InFlightBatch<Call> extends ClientBatch<Call> {
  retryAtMs = 0
  sends = 0
  /**
   * The replica process to which the batch was sent. No other process may execute the batch. Undefined if the
   * batch has certainly not been executed anywhere.
   */
  sentTo: ReplicaIncarnation | undefined
  /** The time at which the batch was first sent to `sentTo`. */
  sentAtMs = 0
  /**
   * The ids of those transmissions of this batch that a replica may have received. Each send or resend has
   * its own id.
   */
  readonly copies = new Set<number>()
  /**
   * Whether the caller has asked to retry the batch. A retried batch may be executed a second time if no
   * replica has a record of the first execution.
   */
  isRetried = false
  /** Whether the replica in `sentTo` has restarted, and has replied that it has no record of the batch. */
  isUnrecorded = false
  /**
   * The error message if a replica refused the batch, otherwise undefined. It is kept so that a later retry
   * of any call in the batch fails with the same error.
   */
  refusal: string | undefined
  readonly reply = new ReplyAssembler()

  /** Whether this is a command batch on its first attempt, so that a reply is expected soon. */
  get isPrompt(): boolean {
    return this.kind === "command" && !this.isRetried && this.sends <= 1
  }

  get isDecided(): boolean {
    return this.refusal !== undefined
  }

  hasCopyBefore(copy: number): boolean {
    return [...this.copies].some((other) => other < copy)
  }

  /**
   * Forgets one transmission (`copy`) of the batch that is known never to be executed. If no other
   * transmission is outstanding, the batch may be sent to a different replica.
   */
  discardCopy(copy: number): void {
    if (this.copies.delete(copy) && this.copies.size === 0) this.markUnsent()
  }

  /**
   * Marks the batch as unsent, so that the client sends it at the next opportunity. Call this only if no
   * earlier transmission of the batch was executed or can still be executed.
   */
  markUnsent(): void {
    this.sentTo = undefined
    this.isUnrecorded = false
    this.copies.clear()
    this.retryAtMs = 0
  }
}
