import type { ReplicaId, Vote } from "@lockstep/core"
import { Batch, type Sealed } from "../../client/batch.ts"
import type { Submission } from "../../protocol/mode.ts"
import { Parts } from "../../wire/parts.ts"
import { actorId } from "../../storage/row.ts"
import { rangeOf } from "./ring.ts"

/** One try to have a batch executed. Of a command, the next one begins only when this one can never take effect. */
export interface Attempt {
  readonly number: number
  readonly coordinator: ReplicaId
  readonly session: string
  /** With their sessions. */
  readonly witnesses: ReadonlyArray<readonly [ReplicaId, string]>
  readonly sinceMs: number
  /** Those that the coordinator may have received. */
  readonly copies: Set<number>
  /** Witnesses that will never take it. */
  readonly fenced: Set<ReplicaId>
  /** A witness is lost, so fences cannot end it: the coordinator may take it without one. */
  isWaived: boolean
  /** Who is known to have it on disk; undefined while it is not known to be executed. */
  holders: ReadonlySet<ReplicaId> | undefined
  /** What is here of an answer that comes in several messages. */
  parts: Parts | undefined
  sends: number
}

/** A batch that is not answered. */
export class Sent<Call extends Submission> extends Batch<Call> {
  /** Of its actors. */
  readonly ranges = new Set<number>()
  readonly r: number | undefined
  /** It may use the outside world. */
  readonly isLong: boolean
  attempt: Attempt | undefined
  attempts = 0
  againAtMs = 0
  /** The caller has asked for it again. */
  isRetried = false
  /** Why the last attempt came to nothing. */
  declined: { readonly detail: string; readonly missing: ReadonlyArray<ReplicaId> } | undefined

  constructor(batch: Sealed<Call>) {
    super(batch)
    for (const call of batch.calls)
      if (call !== undefined) this.ranges.add(rangeOf(actorId(call.type, call.key)))
    this.r = batch.calls[0]?.r
    this.isLong = batch.kind === "command" && batch.calls[0]?.isLong === true
  }

  get isPrompt(): boolean {
    return this.kind === "command" && this.attempts === 1 && this.attempt?.sends === 1
  }
}

/** The outcomes, once all their parts are here. */
export function outcomesOf(attempt: Attempt, { part, parts, bytes }: Vote): Buffer | undefined {
  if (parts <= 1) return Buffer.from(bytes)
  if (attempt.parts?.count !== parts) attempt.parts = new Parts(parts)
  attempt.parts.add(part, Buffer.from(bytes))
  return attempt.parts.whole()
}
