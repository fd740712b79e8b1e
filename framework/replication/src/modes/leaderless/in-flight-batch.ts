import type { ReplicaId } from "@lockstep/core"
import { ClientBatch, type EncodedClientBatch } from "../../client/client-batch.ts"
import type { SubmittedCall } from "../../protocol/mode.ts"
import type { ReplyAssembler } from "../../client/replies.ts"
import { actorRowId } from "../../storage/row.ts"
import { hashRangeOfActor } from "./placement-ring.ts"

/**
 * One attempt by a client to execute a batch through one coordinator replica. For a batch of commands, the
 * client starts another attempt only once it is certain that this attempt can never take effect.
 */
export interface ClientAttempt {
  readonly number: number
  readonly coordinator: ReplicaId
  readonly session: string
  /**
   * The attempt's witnesses: other replicas, one of which must accept the write before the coordinator
   * applies it. Each element pairs a witness with the id of this client's session on that witness.
   */
  readonly witnesses: ReadonlyArray<readonly [ReplicaId, string]>
  readonly sinceMs: number
  /**
   * The ids of this attempt's request transmissions that the coordinator may have received. Every send and
   * resend has its own id.
   */
  readonly copies: Set<number>
  /**
   * The witnesses that have promised never to accept this attempt's write. A witness is a replica that can
   * accept the write before the coordinator applies it. Once all witnesses have promised, the client can
   * cancel the attempt.
   */
  readonly fenced: Set<ReplicaId>
  /**
   * True if the client lets the coordinator apply the write on its own. Normally one of several other
   * replicas, the witnesses, must accept the write first.
   *
   * The client sets this flag when a witness becomes unreachable or restarts. Cancelling an attempt needs a
   * reply from every witness, so without the flag the attempt could stay unresolved forever.
   */
  isWaived: boolean
  /** Replicas known to have the write on disk. Undefined until the attempt is known to have executed. */
  holders: ReadonlySet<ReplicaId> | undefined
  readonly reply: ReplyAssembler
  sends: number
}

/** A batch for which the leaderless client is awaiting a result. */
export class InFlightBatch<Call extends SubmittedCall> extends ClientBatch<Call> {
  /** The hash ranges of the batch's actors. */
  readonly ranges = new Set<number>()
  readonly r: number | undefined
  /** True for an asynchronous command, which may have external side effects. */
  readonly isLong: boolean
  attempt: ClientAttempt | undefined
  attempts = 0
  retryAtMs = 0
  /** True once the caller has retried the batch with `client.retry`. */
  isRetried = false
  /** The reason why a coordinator last declined the batch. */
  declined: { readonly detail: string; readonly missing: ReadonlyArray<ReplicaId> } | undefined
  /** The reason why another batch was declined while this one was queued. */
  queuedBehind: string | undefined

  constructor(batch: EncodedClientBatch<Call>) {
    super(batch)
    for (const call of batch.calls)
      if (call !== undefined) this.ranges.add(hashRangeOfActor(actorRowId(call.type, call.key)))
    this.r = batch.calls[0]?.r
    this.isLong = batch.kind === "command" && batch.calls[0]?.isLong === true
  }

  /** Ends an error message with the decline that may have used up the batch's time. Empty if there was none. */
  get delay(): string {
    if (this.declined !== undefined) return ` In an earlier attempt, ${this.declined.detail}`
    return this.queuedBehind === undefined ? "" : ` The call waited behind another call: ${this.queuedBehind}`
  }

  get isPrompt(): boolean {
    return this.kind === "command" && this.attempts === 1 && this.attempt?.sends === 1
  }
}
