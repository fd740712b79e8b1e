import type { ReplicaId } from "@lockstep/core"
import { append } from "../log/append.ts"
import type { Connection } from "../connection/connection.ts"
import type { LogRef } from "./membership.ts"
import { callJetStreamWithRetries } from "../log/stream.ts"
import { entrySubject, streamName } from "../log/subjects.ts"

/**
 * A stream metadata key that marks a log as having supported start markers since its creation. A start marker
 * is a log entry that a replica appends when it first starts. Only in a log with this key does a missing
 * marker prove that a replica has never started.
 */
export const START_MARKERS_ENABLED_METADATA_KEY = "lockstep.starts"

/**
 * Payload of the log entry that marks a replica's first start. The content is irrelevant, because the entry's
 * NATS subject identifies the replica. The payload is not in Lockstep's entry format, so log readers skip it.
 */
const STARTED = Buffer.from("started")

/**
 * Determines whether this is the replica's first start. Appends a start marker to the log, unless the replica
 * already has a marker or the log predates start markers. Returns `"unknown"` unless the log proves
 * that the start is the first, or a later one.
 *
 * Rejects with LogUnavailable if the log cannot be read or written. After such a failure, the replica must
 * not serve requests. Without the marker, its next start would be mistaken for its first.
 */
export function recordFirstReplicaStart(
  connection: Connection,
  log: LogRef,
  replica: ReplicaId,
): Promise<"first" | "later" | "unknown"> {
  const stream = streamName(log.group, log.partition)
  const subject = entrySubject(log.group, log.partition, { replica })
  let ownSeq: number | undefined
  return callJetStreamWithRetries(
    connection,
    `could not record the start of replica ${replica} on ${subject}`,
    async (streams) => {
      if (ownSeq === undefined) {
        const { config, state } = await streams.info(stream, { subjects_filter: subject })
        if (config.metadata?.[START_MARKERS_ENABLED_METADATA_KEY] === undefined) return "unknown"
        if (state.subjects?.[subject] !== undefined) return "later"
        const result = await append(connection, { ...log, writer: { replica } }, STARTED)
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
      return isComplete && state.subjects?.[subject] === 1 ? "first" : "unknown"
    },
  )
}
