import type { ReplicaId } from "@lockstep/core"
import { append } from "../log/append.ts"
import type { Connection } from "../connection/connection.ts"
import type { LogRef } from "./membership.ts"
import { callJetStreamWithRetries } from "../log/stream.ts"
import { entrySubject, streamName } from "../log/subjects.ts"

/**
 * A stream metadata key that marks a log as having supported start markers since its creation. A start marker
 * is a log entry that a replica appends when it first starts, and for each later disk. Only in a log with this key does a missing
 * marker prove that a replica has never started.
 */
export const START_MARKERS_ENABLED_METADATA_KEY = "lockstep.starts"

/**
 * Payload of the log entry that marks a replica's first start. The content is irrelevant, because the entry's
 * NATS subject identifies the replica. The payload is not in Lockstep's entry format, so log readers skip it.
 */
const STARTED = Buffer.from("started")

/**
 * Determines whether this is the replica's first start, and counts its start markers. Appends a marker if the replica
 * has none or uses a new disk, unless the log predates start markers. The `start` is `"unknown"` unless the log proves
 * that it is the first, or a later one.
 *
 * Rejects with LogUnavailable if the log cannot be read or written. After such a failure, the replica must
 * not serve requests. Without the marker, its next start would be mistaken for its first.
 */
export function recordReplicaStart(
  connection: Connection,
  { group, partition, replica }: LogRef & { readonly replica: ReplicaId },
  { isNewDisk = false }: { readonly isNewDisk?: boolean } = {},
): Promise<{ readonly start: "first" | "later" | "unknown"; readonly markers: number }> {
  const stream = streamName(group, partition)
  const subject = entrySubject(group, partition, { replica })
  let ownSeq: number | undefined
  return callJetStreamWithRetries(
    connection,
    `could not record the start of replica ${replica} on ${subject}`,
    async (streams) => {
      if (ownSeq === undefined) {
        const { config, state } = await streams.info(stream, { subjects_filter: subject })
        if (config.metadata?.[START_MARKERS_ENABLED_METADATA_KEY] === undefined)
          return { start: "unknown", markers: 0 }
        const markers = state.subjects?.[subject]
        if (markers !== undefined && !isNewDisk) return { start: "later", markers }
        const result = await append(connection, { group, partition, writer: { replica } }, STARTED)
        if (result._tag !== "Appended") throw new Error(result.detail)
        ownSeq = result.seq
      }
      // The first read may have been stale. A read that includes this entry also includes all earlier ones.
      const { state } = await streams.info(stream, { subjects_filter: subject })
      if (state.last_seq < ownSeq)
        throw new Error(
          "could not check whether this replica has started before: the NATS server that replied has an outdated copy of the log",
        )
      const isComplete = state.messages === state.last_seq
      const markers = state.subjects?.[subject] ?? 0
      return { start: isComplete && markers === 1 ? "first" : "unknown", markers }
    },
  )
}
