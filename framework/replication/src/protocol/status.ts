import {
  type Digest,
  digest,
  initialChainHash,
  type RateLimit,
  type ReplicaId,
  type Roster,
  type Schema,
  type Ownership,
} from "@lockstep/core"
import type { PartitionAddress } from "../outbox/address.ts"
import type { TransactionalOutbox } from "../outbox/outbox.ts"
import type { HaltReport } from "./halt.ts"
import type { StagedBucket } from "./checkpoint.ts"
import type { StoredActors } from "./inspection.ts"
import type { TermStatus } from "./term.ts"
import type { QuorumStatus } from "./quorum.ts"
import { type QuarantineStatus, type StuckStatus } from "./stuck.ts"
import type { SplitState } from "../split/state.ts"

/**
 * The state of a replica that rejoined the group after its state or log was found to be wrong.
 * - `"open"`: the replica does not vote until f+1 other replicas report the same state digest.
 * - `"passed"`: the replica votes again, but halts if it is found to be wrong a second time.
 */
export type ProbationState = "open" | "passed"

/**
 * A replica's role in the roster. `"unlisted"`: the roster does not name it, because it is new or was
 * removed. Non-voters still follow the log.
 */
export type ReplicaRole = "voter" | "standby" | "unlisted"

/** Status fields that replicas of every mode report. */
interface CommonReplicaStatus {
  /**
   * Whether the replica believes that it has caught up after starting. The target is the state that its peers
   * had at the time of that start.
   */
  readonly caughtUp: boolean
  /** The number of delivered entries that wait for the checkpoint's writer. The shell reads no further meanwhile. */
  readonly heldEntries?: number
  /** Why the replica halted. Undefined if it has not. */
  readonly halted: HaltReport | undefined
  /**
   * A message that explains why the replica executes no commands and needs an operator's action. Undefined
   * during normal operation.
   */
  readonly waits: string | undefined
  /** The position of the latest checkpoint, if no quorum of a state machine's voters has the same state there. */
  readonly disputed?: number | undefined
  /** Set while the replica is clearly slower than its peers, in the modes whose replicas compare themselves. */
  readonly slow?: { readonly part: "disk" | "process"; readonly latencyMs: number } | undefined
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
   * The id of the log that this replica executed, set only if that log has since been deleted or recreated.
   * The replica then executes nothing until an operator intervenes.
   */
  readonly lostLog?: string
  /** Number of client sessions in the session table. */
  readonly sessions: number
  /** Number of duplicate batches detected by the session table. */
  readonly repeated: number
  /** Whether the replica is on probation: it executes, but does not vote. */
  readonly onProbation: boolean
  /**
   * Set if this replica was found faulty: `"open"` while it is barred from voting, and `"passed"` afterwards.
   * Pass this value to the protocol instance that replaces the current one.
   */
  readonly probation: ProbationState | undefined
  /** The class versions that entries are executed with. */
  readonly schema: Schema
  /**
   * Compares this replica's build with the group's active build, which is the one allowed to execute the log.
   * Undefined until the log names an active build.
   */
  readonly build?: BuildStatus | undefined
}

/** Status fields of a replica that takes checkpoints. */
interface CheckpointStatus {
  /** Position of the latest checkpoint that f+1 replicas agree on; 0 before the first. */
  readonly stable: number
  /** Position of the latest checkpoint that enough replicas have persisted; 0 before the first. */
  readonly durable: number
  /** @internal Returns the voters that keep the stable checkpoint from becoming durable. */
  readonly awaitedHolders?: () => ReadonlyArray<ReplicaId>
}

/**
 * The full status of a replica. A mode without a log or checkpoints leaves those fields as in
 * {@link initialStatus}.
 */
export interface ReplicaStatus extends CommonReplicaStatus, LogStatus, CheckpointStatus {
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
  /** Returns the rate limits that the replica enforces. Undefined if the replica cannot enforce any. */
  readonly rateLimits?: () => ReadonlyArray<RateLimitStatus>
  /** The execution before which the replica has stopped, until the group decides whether to skip it. */
  readonly stuck?: StuckStatus | undefined
  /** The version of the execution rules that a state machine's log has reached. */
  readonly semantics?: number | undefined
  /** @internal Whether the replica began with an erased actor. Defined while it executes a state machine. */
  readonly hasLoadedErased?: boolean | undefined
  /** @internal No incarnation of this replica has released an entry from this position on. */
  readonly provenFrom?: number | undefined
  /** @internal The latest incarnations that `provenFrom` accounts for. */
  readonly writers?: ReadonlyArray<string> | undefined
  /** Returns the methods that are refused at the given Unix time, because their calls have been stuck. */
  readonly quarantine?: (nowMs: number) => ReadonlyArray<QuarantineStatus>
  /** @internal Returns the partition's messages, timers and events. Undefined if no class uses messaging. */
  readonly messaging?: (() => MessagingView) | undefined
  /** @internal Returns the partition's part in splits. Defined in the modes that can split, while its rows are loaded. */
  readonly split?: (() => SplitView) | undefined
  /** @internal Returns the partition's actors, for an operator to read. */
  readonly stored?: () => StoredActors
  /** @internal Like `stored`, but with the journal's uncommitted records. Defined in modes that have such records. */
  readonly journaled?: () => StoredActors
  /**
   * @internal Computes what this replica should have stored of a bucket. Returns undefined unless `seq` is the last
   * checkpoint that it has taken. Defined if checkpoints are erasure-coded.
   */
  readonly storedShard?: ((seq: number, index: number) => StagedBucket | undefined) | undefined
}

/** @internal A replica's outbox, for reading between two steps. */
export interface MessagingView {
  readonly outbox: TransactionalOutbox
  readonly relay: { isStalled(to: PartitionAddress): boolean }
  /** The log position or record position that the outbox reflects. */
  readonly position: number
  /** The position up to which results may leave this replica. Undefined while it may release none. */
  readonly committed: number | undefined
  /** The number of messages and timers that this replica has executed since it started. */
  readonly executed: number
}

/** @internal A replica's state of splits, for reading between two steps. */
export interface SplitView {
  readonly state: SplitState
  /** The group's number of partitions, as far as this partition's own actors are concerned. */
  readonly partitions: number
  /** Undefined if every caller finds the right partition. */
  readonly ownership: Ownership | undefined
  readonly isDrained: boolean
  /** Whether `state` may leave this replica, like the result of a call. */
  readonly isCommitted: boolean
  /** Up to this position, the replica's checkpoints hold the right state, and nothing will undo it. */
  readonly finalUpTo: number
  /** Whether enough voters have stored a checkpoint to survive the tolerated faults. */
  readonly isDurable: boolean
}

/** One caller's rate limit, as a replica enforces it. */
export interface RateLimitStatus extends RateLimit {
  /** Number of the caller's calls that this replica has refused because of the limit. */
  readonly throttled: number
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
   * Age, in milliseconds, of the oldest record that the peer is missing. The age is computed from the
   * timestamp that the record's writer assigned. The value is 0 if the peer is missing no records.
   */
  readonly ms: number
}

/**
 * Compares this replica's build with the active build, which is the build that the group uses to execute the
 * log.
 */
export interface BuildStatus {
  /** Digest of the active build. `own` is the digest of this replica's build. */
  readonly stated: Digest
  readonly own: Digest | undefined
  /**
   * Whether this replica executes log entries and sends their results. False while the replica only reads the
   * log, or while its build is still taking over from the previous build.
   */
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
