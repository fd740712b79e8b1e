import { type ActorDefinition, type ExecutionRequest, isDeletedRow, OUTBOX_CLASS } from "@lockstep/actor"
import { digest, GroupName, Partition } from "@lockstep/core"
import { TransactionalOutbox } from "@lockstep/replication"
import type { HistoryNode } from "./history-recorder.ts"

/** Checks that a primary starts a handler only for a message that survives every failover, under the same id. */
export class HandlerChecker {
  readonly #started = new Set<string>()

  onExecution({ actors, commands }: ExecutionRequest): void {
    for (const { actor, member, args, message } of commands)
      if (message !== undefined) this.#started.add(labelOf(message.id, { ...actors[actor], member, args }))
  }

  /** Returns a violation for each handler whose message is not in the final history. */
  check(
    history: ReadonlyArray<Pick<HistoryNode, "record">>,
    definitions: ReadonlyMap<string, ActorDefinition>,
  ): ReadonlyArray<string> {
    if (this.#started.size === 0) return []
    const outbox = new TransactionalOutbox({ ...ANY_PARTITION, definitions })
    const missing = new Set(this.#started)
    for (const { record } of history) {
      const before = outbox.lastNumber
      for (const { type, key, bytes } of record.rows)
        if (type === OUTBOX_CLASS.type) outbox.load(key, isDeletedRow(bytes) ? undefined : bytes)
      for (const { id, message } of outbox.waitingAfter(before)) missing.delete(labelOf(id, message))
    }
    return Array.from(missing, (label) => `${label} was executed, but the last primary's records lack it`)
  }
}

/** Loading rows does not depend on the outbox's place. */
const ANY_PARTITION = {
  group: GroupName("any"),
  partition: Partition(0),
  partitions: 1,
  logId: "",
  quorum: 1,
}

function labelOf(
  id: string,
  call: { readonly type?: string; readonly key?: string; readonly member: string; readonly args: Uint8Array },
): string {
  return `message ${id} to ${call.type}(${call.key}).${call.member} with arguments ${digest(call.args).slice(0, 8)}`
}
