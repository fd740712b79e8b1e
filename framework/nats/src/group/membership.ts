import {
  type GroupName,
  rosterRejectionReason,
  OPERATOR_SOURCE,
  type Partition,
  type Roster,
  CORE_ENTRIES,
} from "@lockstep/core"
import { append, type AppendResult } from "../log/append.ts"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import { readEnvelopes } from "../log/envelopes.ts"
import {
  PROPOSED_ROSTER_METADATA_KEY,
  rosterFromMetadata,
  type RosterWithLogPosition,
  withRoster,
} from "../log/roster-metadata.ts"
import { jetStreamManagerOf } from "../log/stream.ts"
import { updateStream } from "../log/stream-update.ts"
import { entrySubject, streamName } from "../log/subjects.ts"

/** Identifies the log of one partition of a group. */
export interface LogRef {
  readonly group: GroupName
  readonly partition: Partition
}

/**
 * Reads the roster that is stored in the metadata of the log's stream. Makes only one attempt, and rejects
 * with LogUnavailable if it fails. The caller is responsible for retrying.
 */
export async function readRosterFromStreamMetadata(connection: Connection, log: LogRef): Promise<Roster> {
  try {
    const { config } = await (
      await jetStreamManagerOf(connection)
    ).streams.info(streamName(log.group, log.partition))
    return rosterFromMetadata(config.metadata)
  } catch (cause) {
    throw new LogUnavailable(
      connection.nats.getServer(),
      cause instanceof Error ? cause.message : String(cause),
    )
  }
}

/**
 * Returns the current roster. Starts from `copy`, the possibly outdated roster from the stream metadata, and
 * applies each valid membership change found in the log. Rejects with LogUnavailable if the log cannot be
 * read.
 */
export async function readCurrentRosterFromLog(
  connection: Connection,
  log: LogRef,
  copy: Roster,
  quorum: number,
): Promise<RosterWithLogPosition> {
  const stream = streamName(log.group, log.partition)
  let current: RosterWithLogPosition = { roster: copy, since: undefined }
  const subject = entrySubject(log.group, log.partition, OPERATOR_SOURCE)
  for await (const { seq, envelope } of readEnvelopes(connection, { stream, subject })) {
    if (envelope._tag !== "Reconfiguration") continue
    const stated = { source: OPERATOR_SOURCE, current: current.roster, quorum }
    if (rosterRejectionReason(envelope.roster, stated) === undefined)
      current = { roster: envelope.roster, since: seq, before: current.roster }
  }
  return current
}

/** Records the roster that the operator is about to append, or that there is none. Rejects with LogUnavailable. */
export function proposeRoster(
  connection: Connection,
  log: LogRef,
  roster: Roster | undefined,
): Promise<void> {
  return updateStream(connection, streamName(log.group, log.partition), ({ metadata }) => ({
    metadata: { ...metadata, [PROPOSED_ROSTER_METADATA_KEY]: JSON.stringify(roster) ?? "" },
  }))
}

/** Appends a roster change to the log as the operator. */
export function appendRosterChange(
  connection: Connection,
  log: LogRef,
  roster: Roster,
): Promise<AppendResult> {
  return append(
    connection,
    { ...log, writer: OPERATOR_SOURCE },
    CORE_ENTRIES.encode("Reconfiguration", { roster }),
  )
}

/**
 * Writes a copy of the roster to the stream metadata, unless that has a later one. Rejects with
 * LogUnavailable, including when permission is denied.
 */
export function writeRosterToStreamMetadata(
  connection: Connection,
  log: LogRef,
  stated: RosterWithLogPosition,
): Promise<void> {
  return updateStream(connection, streamName(log.group, log.partition), ({ metadata }) =>
    rosterFromMetadata(metadata).epoch > stated.roster.epoch
      ? {}
      : { metadata: withRoster(metadata, stated) },
  )
}
