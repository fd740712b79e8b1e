import {
  type Digest,
  digest,
  initialChainHash,
  type ReplicaId,
  type Roster,
  type Schema,
} from "@lockstep/core"
import type { HaltReport } from "./halt.ts"
import type { TermStatus } from "./term.ts"
import type { QuorumStatus } from "./quorum.ts"

/**
 * The state of a replica that rejoined after its state or log was found to be wrong. `"open"`: it does not
 * vote until f+1 other replicas attest its state. `"passed"`: it votes again, but halts if it is found wrong
 * a second time.
 */
export type Probation = "open" | "passed"

/**
 * A replica's role in the roster. `"unlisted"`: the roster does not name it, because it is new or was
 * removed. Non-voters still follow the log.
 */
export type ReplicaRole = "voter" | "standby" | "unlisted"

/** Status fields that replicas of every mode report. */
export interface CommonStatus {
  /** Whether the replica believes that it has caught up with the state that its peers had when it started. */
  readonly caughtUp: boolean
  /** Why the replica halted. Undefined if it has not. */
  readonly halted: HaltReport | undefined
  /** Why the replica is not executing and needs an operator's action; undefined otherwise. */
  readonly waits: string | undefined
  /** The voters and standbys, as far as the replica knows. */
  readonly roster: Roster
  /** The replica's role in `roster`. */
  readonly role: ReplicaRole
  /** Number of actors, in memory or on disk. */
  readonly actors: number
  /** Number of actors in memory. */
  readonly resident: number
  /** Number of commands executed. */
  readonly executed: number
  /** Number of invalid entries and messages. */
  readonly malformed: number
  /**
   * Whether this replica can stop now without disrupting the others. Meaningful only after a `Leave` input.
   * Undefined if no other replica ever depends on this one.
   */
  readonly mayLeave?: boolean | undefined
  /**
   * Returns a digest of the whole state, equal on correct replicas that have applied the same commands. Takes
   * time proportional to the state's size.
   */
  stateDigest(): Digest
}

/** Status fields of a replica that reads the ordered log. */
export interface LogStatus {
  /** The last executed position; 0 before the first. `roster` and `schema` are as of this position. */
  readonly applied: number
  /** The running hash of all log entries up to and including position `applied`. */
  readonly chain: Digest
  /** The log position to read from. The last executed entry is read again, to check that it is unchanged. */
  readonly from: number
  /**
   * Set if the log that this replica executed has been deleted or recreated: the id of that old log. The
   * replica then executes nothing until an operator intervenes.
   */
  readonly lostLog?: string
  /** Number of client sessions in the session table. */
  readonly sessions: number
  /** Number of duplicate batches detected by the session table. */
  readonly repeated: number
  /** Whether the replica is on probation: it executes, but does not vote. */
  readonly onProbation: boolean
  /** The probation state, to pass on to the protocol instance that replaces this one. */
  readonly probation: Probation | undefined
  /** The class versions that entries are executed with. */
  readonly schema: Schema
  /**
   * Compares this replica's build with the group's active build, which is the one allowed to execute the log.
   * Undefined until the log names an active build.
   */
  readonly build?: BuildStatus | undefined
}

/** Status fields of a replica that takes checkpoints. */
export interface CheckpointStatus {
  /** Position of the latest checkpoint that f+1 replicas agree on; 0 before the first. */
  readonly stable: number
  /** Position of the latest checkpoint that enough replicas have persisted; 0 before the first. */
  readonly durable: number
}

/**
 * The full status of a replica. A mode without a log or checkpoints leaves those fields as in
 * {@link initialStatus}.
 */
export interface ReplicaStatus extends CommonStatus, LogStatus, CheckpointStatus {
  /** The current term, in modes with a primary. */
  readonly term?: TermStatus
  /**
   * Returns the peers' replication lag, in modes whose replicas write without coordinating. Takes time
   * proportional to the lag.
   */
  readonly spread?: () => ReplicationLag
  /**
   * Returns the encoded CRDT state of each actor of the class `type`, reading it from disk lazily. Defined
   * only in modes that store actors as CRDTs.
   */
  readonly documents?: (type: string) => Iterable<Uint8Array>
  /**
   * Returns the counters for read repair, hinted handoff and anti-entropy. Defined only in modes with read
   * and write quorums.
   */
  readonly quorums?: () => QuorumStatus
}

/** How far each peer is behind this replica, according to the peers' latest reports. */
export interface ReplicationLag {
  readonly peers: ReadonlyMap<ReplicaId, PeerLag>
  /** Bytes of records resent to peers that had missed them. */
  readonly repairedBytes: number
  /**
   * Number of replication records that this replica retains in case a peer requests them. Data that was
   * deleted from an actor can still exist in these records, but nowhere else.
   */
  readonly retained: number
}

export interface PeerLag {
  /** Number of records that this replica has and the peer is missing. */
  readonly records: number
  /**
   * Age, in milliseconds, of the oldest record that the peer is missing, based on the timestamp from the
   * replica that wrote it. 0 if the peer is missing none.
   */
  readonly ms: number
}

/** The build that executes a group's log (the active build), compared with this replica's. */
export interface BuildStatus {
  /** Digest of the active build. `own` is the digest of this replica's build. */
  readonly stated: Digest
  readonly own: Digest | undefined
  /** Whether this replica executes the log, as opposed to only following it. */
  readonly executes: boolean
  /** The active build executes the entries after this position. */
  readonly since: number
  /** Human-readable differences between the active build and this replica's. */
  readonly differences: ReadonlyArray<string>
}

/** Returns the status of a replica that has executed nothing. A mode overrides the fields that it tracks. */
export function initialStatus({
  logId,
  roster,
  replica,
}: {
  readonly logId: string
  readonly roster: Roster
  readonly replica: ReplicaId
}): ReplicaStatus {
  return {
    applied: 0,
    chain: initialChainHash(logId),
    from: 1,
    caughtUp: false,
    halted: undefined,
    actors: 0,
    resident: 0,
    sessions: 0,
    executed: 0,
    stable: 0,
    durable: 0,
    roster,
    role: roster.voters.includes(replica) ? "voter" : "unlisted",
    onProbation: false,
    probation: undefined,
    schema: { number: 0, versions: new Map() },
    waits: undefined,
    repeated: 0,
    malformed: 0,
    stateDigest: () => digest(""),
  }
}
