import { type Connection, type LogRef, type LogSearch, type LogWindow, searchLog } from "@lockstep/nats"
import type { DurableCheckpointFinder } from "@lockstep/replication"

/**
 * Searches the end of a log for the latest checkpoint that a finder accepts. The finder reads on from that checkpoint's
 * own position. It thus sees every later checkpoint, and every change of the roster or the primary that could void
 * this one. Rejects with LogUnavailable.
 */
export function findLatestCheckpoint<Finder extends DurableCheckpointFinder>(
  connection: Connection,
  log: LogRef,
  search: Omit<LogSearch<Finder>, "neededFrom">,
): Promise<LogWindow & { readonly reader: Finder }> {
  return searchLog(connection, log, { ...search, neededFrom: ({ durable }) => durable?.seq })
}
