import { type Digest, digest, genesis, type ReplicaId, type Roster, type Schema } from "@lockstep/core"
import type { HaltReport } from "./halt.ts"
import type { TermStatus } from "./term.ts"
import type { QuorumStatus } from "./quorum.ts"

/**
 * A replica that was wrong, or read a log that was, begins anew, and says nothing until f+1 others attest what it computes. One that
 * passed goes on as before; but the next time that it is wrong is no accident, and it halts.
 */
export type Probation = "open" | "passed"

/** `"unlisted"`: the roster does not name it, because it is new or because it was removed. Without a vote it follows the log. */
export type ReplicaRole = "voter" | "standby" | "unlisted"

/** What every replica says of itself. */
export interface CommonStatus {
  /** It has all that others had when it started, as far as it can know. */
  readonly caughtUp: boolean
  readonly halted: HaltReport | undefined
  /** Why it executes nothing until somebody does something. */
  readonly waits: string | undefined
  readonly roster: Roster
  readonly role: ReplicaRole
  readonly actors: number
  /** Actors that are in memory. */
  readonly resident: number
  /** Commands executed, and entries and messages that were not understood. */
  readonly executed: number
  readonly malformed: number
  /** Whether others can go on without this replica, as far as it was told to end (`Leave`). Undefined where nobody counts on it. */
  readonly mayLeave?: boolean | undefined
  /** A digest of all state: equal on correct replicas that have seen the same. Costs time in proportion to the state. */
  stateDigest(): Digest
}

/** What one adds that reads the ordered log. */
export interface LogStatus {
  /** The last position that was executed; 0 before the first. The roster, and the schema, are those at this position. */
  readonly applied: number
  readonly chain: Digest
  /** Where to read the log from: the last executed entry once more, to check that it is still the same. */
  readonly from: number
  /** The id of a log that it has executed, and that is not there: it executes nothing before an operator has decided. */
  readonly lostLog?: string
  readonly sessions: number
  /** Batches answered from the session table. */
  readonly repeated: number
  /** It was wrong before: it executes, and does not vote. */
  readonly onProbation: boolean
  /** To be handed to the protocol that takes this one's place. */
  readonly probation: Probation | undefined
  /** What entries are executed with. */
  readonly schema: Schema
  /** Which build executes, where the log states one. */
  readonly build?: BuildStatus | undefined
}

/** What one adds that takes checkpoints: the last one that f+1 replicas agree on, and the last one that f+1 of them hold on their disks; 0 before the first. */
export interface CheckpointStatus {
  readonly stable: number
  readonly durable: number
}

/** All of it. A mode without a log or checkpoints leaves those parts as {@link initialStatus} has them. */
export interface ReplicaStatus extends CommonStatus, LogStatus, CheckpointStatus {
  /** In a mode with a primary. */
  readonly term?: TermStatus
  /** Where replicas write without asking each other: how far they are apart. Costs time in proportion to that. */
  readonly spread?: () => Spread
  /** Where state merges: the encoded documents of one class, read from the disk as they are iterated. */
  readonly documents?: (type: string) => Iterable<Uint8Array>
  /** Where quorums read and write. */
  readonly quorums?: () => QuorumStatus
}

/** How far the other replicas are behind one that has written by itself, as they said last. */
export interface Spread {
  readonly peers: ReadonlyMap<ReplicaId, PeerLag>
  /** Bytes of records that peers had missed, and asked for. */
  readonly repairedBytes: number
  /** Records that are kept for peers who may ask for them: all that is left of what was removed. */
  readonly retained: number
}

export interface PeerLag {
  /** So many records are here, and not there. */
  readonly records: number
  /** How long ago the first of these was written, by the clock of its writer; 0 where there is none. */
  readonly ms: number
}

/** Which build executes a group's log. */
export interface BuildStatus {
  /** The digest of what the log states, and of what this replica has. */
  readonly stated: Digest
  readonly own: Digest | undefined
  /** Whether it is this replica's turn: it executes, and does not only follow the log. */
  readonly executes: boolean
  /** The entry after which the stated one executes. */
  readonly since: number
  /** In what they differ, in words. */
  readonly differences: ReadonlyArray<string>
}

/** How a replica is that has executed nothing yet, and does nothing by itself. A mode says more where it has more to say. */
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
    chain: genesis(logId),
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
