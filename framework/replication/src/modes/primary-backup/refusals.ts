import { type ExecutionRequest, type ExecutionResult, unexecutedOutcome } from "@lockstep/actor"
import { ByteWriter, writeRefusedOutcome } from "@lockstep/core"

/** Number of recent refusals that are remembered. */
const REFUSED_MAX = 4096

/** The reason why the primary refused a batch without executing any of its commands. */
export interface BatchRefusal {
  readonly reason: "NotEnoughReplicas" | "Overloaded"
  readonly detail: string
}

export const PRIMARY_BUSY: BatchRefusal = {
  reason: "Overloaded",
  detail: "The primary has reached its limit of pending batches of calls",
}
export const REFUSAL_DEADLINE_EXPIRED_IN_QUEUE: BatchRefusal = {
  reason: "Overloaded",
  detail:
    "The call's deadline passed while the call was queued behind other calls on the same actor, or in the same batch",
}
export const REFUSAL_NOT_STARTED_BY_DEADLINE: BatchRefusal = {
  reason: "Overloaded",
  detail: "The call's deadline passed before the primary could start the call",
}
export const REFUSAL_QUERY_EXCEEDS_DEADLINE: BatchRefusal = {
  reason: "Overloaded",
  detail: "The query did not finish before its deadline",
}
export const ALREADY_REFUSED: BatchRefusal = {
  reason: "Overloaded",
  detail: "The client resent a request that the primary had already refused",
}

/**
 * Returns the result of an execution that a split no longer waits for. A call fails for good, because its I/O may have
 * happened. A message stays in the inbox, and its handler runs again.
 */
export function interruptedResultOf({ token, commands }: ExecutionRequest): ExecutionResult {
  const writer = new ByteWriter(256)
  for (const { message } of commands) {
    if (message !== undefined) writeRefusedOutcome(writer, "Postponed", "")
    else writer.raw(unexecutedOutcome("Interrupted", INTERRUPTED_BY_SPLIT))
  }
  return { token, outcomes: writer.take(), rows: [] }
}

const INTERRUPTED_BY_SPLIT =
  "the call was still running when a split moved its actor to a new partition. Its changes were not kept, but its I/O may have happened"

/**
 * Remembers which batches the primary has recently refused, so that the primary also refuses a delayed
 * duplicate of such a batch.
 */
export class RefusedBatches {
  readonly #keys = new Set<string>()

  has(key: string): boolean {
    return this.#keys.has(key)
  }

  add(key: string): void {
    this.#keys.add(key)
    if (this.#keys.size <= REFUSED_MAX) return
    for (const oldest of this.#keys) {
      this.#keys.delete(oldest)
      return
    }
  }
}
