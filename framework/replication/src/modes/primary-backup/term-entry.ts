import {
  type ReplicaId,
  ROSTER_REPLICAS_MAX,
  CORE_ENTRIES,
  defineEntries,
  entryKind,
  type EnvelopeOf,
  operatorSource,
  replicaSource,
} from "@lockstep/core"
import {
  withValidation,
  type Codec,
  list,
  optionalReplica,
  replica as replicaId,
  struct,
  text,
  varint,
} from "@lockstep/core/codec"
import { MESSAGING_ENTRY } from "../../outbox/entry.ts"
import { SPLIT_ENTRY } from "../../split/entry.ts"

// The entries that primary-backup replicas append to the log. The log's consensus thereby decides the primary
// and the in-sync set, at the same position for all replicas.

/**
 * One process lifetime of a replica. A restarted replica may have lost data, so it counts as a different
 * participant.
 */
export interface Incarnation {
  readonly replica: ReplicaId
  /** A random id that each process generates at startup. Empty if not yet known. */
  readonly incarnation: string
}

/**
 * A log entry with which the primary renews its lease and declares the in-sync set. Takes effect only during
 * that primary's term.
 */
export interface LeaseRenewal {
  readonly _tag: "Renewal"
  readonly primary: Incarnation
  readonly term: number
  /**
   * Sequence number of this lease renewal within its term, starting at 1. The renewal has no effect if a
   * renewal with the same or a higher number has already taken effect.
   */
  readonly number: number
  /**
   * The lease duration: for this long after the log timestamp of this entry, no other primary may be elected.
   * 0 allows an election immediately.
   */
  readonly leaseMs: number
  /** The in-sync set, including the primary. Only these replicas can be elected. */
  readonly inSync: ReadonlyArray<Incarnation>
  /**
   * Number of in-sync backups that must persist a write before the primary acknowledges it. Applies from this
   * renewal onwards.
   */
  readonly acknowledgements: number
  /** The commit position: the position of the last record that the primary has acknowledged to clients. */
  readonly committed: number
  /**
   * With asynchronous replication, the highest record position that the primary may acknowledge to clients.
   * The primary must raise the limit in another lease renewal before it acknowledges later records.
   */
  readonly horizon: number
  /**
   * The replica that becomes the next primary, if this renewal hands over the primary role. That replica has
   * already persisted all records. Undefined in an ordinary renewal.
   */
  readonly successor: ReplicaId | undefined
  /**
   * Log entries below this position can be deleted, because every in-sync replica has a checkpoint that
   * covers those entries.
   */
  readonly logBelow: number
}

/**
 * A log entry with which a replica stands for election as primary. The entry is ignored if it is appended
 * before the current primary's lease has expired.
 *
 * With this entry, the replica also promises to send no more acknowledgements to the current primary. If the
 * primary renews its lease again (with a renewal number above `after`), both the entry and the promise are
 * cancelled.
 */
export interface PrimaryElectionCandidacy {
  readonly _tag: "Candidacy"
  readonly candidate: Incarnation
  /** The term that the candidate wants to lead: the current term + 1. */
  readonly term: number
  /**
   * The sequence number of the last valid lease renewal that the candidate has read from the log in the
   * current term, or 0 if there is none.
   */
  readonly after: number
  /**
   * The term in which the candidate's last record was created. Together with `position`, the position of that
   * record, it determines which candidate is the most up to date.
   */
  readonly lastTerm: number
  readonly position: number
}

/**
 * An operator's log entry that makes `candidate` the only in-sync replica of an asynchronous group, and so gives up the
 * writes that it lacks. The entry counts under the same conditions as a candidacy.
 */
export interface UncleanElection extends Pick<PrimaryElectionCandidacy, "candidate" | "term" | "after"> {
  readonly _tag: "UncleanElection"
}

const INCARNATION_LENGTH_MAX = 64

export const incarnationCodec: Codec<Incarnation> = struct({
  replica: replicaId,
  incarnation: withValidation(
    text,
    (id) => id.length <= INCARNATION_LENGTH_MAX,
    `the id of the replica process (incarnation id) is longer than ${INCARNATION_LENGTH_MAX} characters`,
  ),
})

export const inSyncSetCodec: Codec<ReadonlyArray<Incarnation>> = list(incarnationCodec, ROSTER_REPLICAS_MAX)

const renewalCodec: Codec<Omit<LeaseRenewal, "_tag">> = struct({
  primary: incarnationCodec,
  term: varint,
  number: varint,
  leaseMs: varint,
  inSync: inSyncSetCodec,
  acknowledgements: varint,
  committed: varint,
  horizon: varint,
  successor: optionalReplica,
  logBelow: varint,
})

export const candidacyCodec: Codec<Omit<PrimaryElectionCandidacy, "_tag">> = struct({
  candidate: incarnationCodec,
  term: varint,
  after: varint,
  lastTerm: varint,
  position: varint,
})

/** The entries of a primary-backup group's log. */
export const PRIMARY_BACKUP_ENTRIES = defineEntries({
  ...CORE_ENTRIES.kinds,
  Renewal: entryKind({ kind: 5, writer: ({ primary }) => replicaSource(primary), body: renewalCodec }),
  Candidacy: entryKind({
    kind: 6,
    writer: ({ candidate }) => replicaSource(candidate),
    body: candidacyCodec,
  }),
  Messaging: MESSAGING_ENTRY,
  UncleanElection: entryKind({
    kind: 17,
    writer: operatorSource,
    body: struct({ candidate: incarnationCodec, term: varint, after: varint }),
  }),
  Split: SPLIT_ENTRY,
})

/** A decoded log entry of a primary-backup group. */
export type TermEntry = EnvelopeOf<typeof PRIMARY_BACKUP_ENTRIES.kinds>
