import type { Connection, LogRef } from "@lockstep/nats"
import type { DurableCheckpointFinder, ReplicationMode } from "@lockstep/replication"
import { findLatestCheckpoint } from "@lockstep/runtime"

/**
 * Finds the latest durable checkpoint that a partition's log certifies at or after the position `from`. Reads no calls,
 * and nothing long before that checkpoint. Rejects with LogUnavailable.
 */
export async function readCertificates(
  connection: Connection,
  log: LogRef,
  mode: ReplicationMode,
  from = 1,
): Promise<{
  readonly certificates: DurableCheckpointFinder
  readonly firstSeq: number
  readonly lastSeq: number
}> {
  const { reader, firstSeq, lastSeq } = await findLatestCheckpoint(connection, log, {
    // Only the attestations of the current roster count. A primary's term outlasts a roster.
    floorOf: ({ rosterSince = 0 }) => Math.max(from, mode.traits.decides === "votes" ? rosterSince : 0),
    begin: (window) => mode.certificates(window),
  })
  return { certificates: reader, firstSeq, lastSeq }
}
