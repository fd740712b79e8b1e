import {
  type ClientId,
  type GroupName,
  OPERATOR_SOURCE,
  type Partition,
  type ReplicaId,
} from "@lockstep/core"

/** Returns the name of the JetStream stream that stores a partition's log. */
export function streamName(group: GroupName, partition: Partition): string {
  return `LOG_${group}_${partition}`
}

/** Returns the wildcard subject that matches all entries of a partition. */
export function allEntriesSubject(group: GroupName, partition: Partition): string {
  return `cmd.${group}.${partition}.>`
}

/** Returns the subject on which one writer (a client, a replica or the operator) appends entries. */
export function entrySubject(group: GroupName, partition: Partition, writer: LogEntryAuthor): string {
  return `cmd.${group}.${partition}.${entrySourceOf(writer)}`
}

/**
 * Returns the wildcard subject that matches the entries written by replicas, including their attestations.
 */
export function attestationsSubject(group: GroupName, partition: Partition): string {
  return `cmd.${group}.${partition}.replica.*`
}

/** The author of a log entry: a client, a replica or the operator. */
export type LogEntryAuthor =
  | { readonly client: ClientId }
  | { readonly replica: ReplicaId }
  | typeof OPERATOR_SOURCE

/**
 * Returns the string that identifies `writer` in the subjects of its log entries, such as `client.<id>` or
 * `replica.<id>`. Replicas receive this string as an entry's `source`.
 */
export function entrySourceOf(writer: LogEntryAuthor): string {
  if (writer === OPERATOR_SOURCE) return OPERATOR_SOURCE
  return "client" in writer ? `client.${writer.client}` : `replica.${writer.replica}`
}
