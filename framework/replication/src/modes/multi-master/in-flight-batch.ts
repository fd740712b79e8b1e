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
  /** The only incarnation that may execute the batch. Undefined if no replica can have executed it. */
  sentTo: ReplicaIncarnation | undefined
  /** Numbers of the copies that a replica may have received. */
  readonly copies = new Set<number>()
  /**
   * Whether the caller has retried the batch, which allows executing it again if no replica has recorded it.
   */
  isRetried = false
  /** The reason, if the batch was refused. Other callers in the batch get the same error when they retry. */
  refusal: string | undefined
  readonly reply = new ReplyAssembler()

  /** Whether this is a command batch on its first attempt, so that a reply is expected soon. */
  get isPrompt(): boolean {
    return this.kind === "command" && !this.isRetried && this.sends <= 1
  }

  get isDecided(): boolean {
    return this.refusal !== undefined
  }

  /**
   * Forgets a copy that will never be executed. Returns true if it was the last copy, so that the batch can
   * go to another replica.
   */
  discardCopy(copy: number): boolean {
    if (!this.copies.delete(copy) || this.copies.size > 0) return false
    this.markUnsent()
    return true
  }

  /**
   * Marks the batch as unsent, to be sent at the next opportunity. Call only if no replica has executed it or
   * will.
   */
  markUnsent(): void {
    this.sentTo = undefined
    this.copies.clear()
    this.retryAtMs = 0
  }
}
