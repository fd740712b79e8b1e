import type { ReplicaId } from "@lockstep/core"
import { append } from "../log/append.ts"
import type { Connection } from "../connection/connection.ts"
import type { LogRef } from "./membership.ts"
import { callJetStreamWithRetries } from "../log/stream.ts"
import { entrySubject, streamName } from "../log/subjects.ts"

/**
 * Stream metadata key that is present if replicas have been recording their first start in this log since its
 * creation. Only then does a missing start marker prove that a replica has never started.
 */
export const RECORDS_REPLICA_STARTS_METADATA_KEY = "lockstep.starts"

/**
 * Payload of a start marker. Only the entry's subject matters. The payload is not a valid envelope, so log
 * readers skip it.
 */
const STARTED = Buffer.from("started")

/**
 * Appends a marker to the log that records the replica's first start, if one is needed. Returns true only if
 * the log proves that this replica has never started before. Rejects with LogUnavailable if the log cannot be
 * read or written. The replica must then not serve requests, because without the marker its next start would
 * be mistaken for its first.
 */
export function recordFirstReplicaStart(
  connection: Connection,
  log: LogRef,
  replica: ReplicaId,
): Promise<boolean> {
  const stream = streamName(log.group, log.partition)
  const subject = entrySubject(log.group, log.partition, { replica })
  let ownSeq: number | undefined
  return callJetStreamWithRetries(
    connection,
    `could not record the start of replica ${replica} on ${subject}`,
    async (streams) => {
      if (ownSeq === undefined) {
        const { config, state } = await streams.info(stream, { subjects_filter: subject })
        if (
          config.metadata?.[RECORDS_REPLICA_STARTS_METADATA_KEY] === undefined ||
          state.subjects?.[subject] !== undefined
        )
          return false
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
      return isComplete && state.subjects?.[subject] === 1
    },
  )
}
