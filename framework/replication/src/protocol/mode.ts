import type { ActorDefinition, ConvergingState, Determinism, Observer, Stopwatch } from "@lockstep/actor"
import type {
  Build,
  ClientId,
  Consistency,
  Digest,
  Entry,
  GroupName,
  LockstepError,
  Mode,
  Outcome,
  Partition,
  ReplicaId,
  Roster,
  SessionLimits,
  Slice,
} from "@lockstep/core"
import type { Checkpoint, CheckpointInput, CheckpointOutput, Shelf } from "./checkpoint.ts"
import type { Decision, Dissent, LateVote } from "./decision.ts"
import type { ReplicaEvent } from "./event.ts"
import type { ExecutionInput, ExecutionOutput } from "./execution.ts"
import type { HaltReport } from "./halt.ts"
import type { JournalInput, JournalOutput } from "./journal.ts"
import type { ClientLimits } from "./limits.ts"
import type { LogInput, LogOutput } from "./log.ts"
import type { StatedContracts } from "./stated-contracts.ts"
import type { Probation, ReplicaStatus } from "./status.ts"
import type { QuorumObserver, QuorumStatus } from "./quorum.ts"
import type { ShipmentObserver } from "./shipment.ts"

/**
 * A way to replicate: what `mode` in a class's decorator holds. It makes the two protocols of one partition, which are
 * free of I/O: a shell (in production the NATS one, in tests the simulator) feeds them inputs and carries out outputs.
 */
export interface ReplicationMode extends Mode {
  /** Classes whose modes have equal keys share one client, and so their batches: they have the same kind and the same rule of decision. */
  readonly clientKey: string
  /** What it was made with, defaults included: modes of one kind with equal rules keep the same promise. */
  readonly rules: Readonly<Record<string, unknown>>
  /** How many voters must be up, and right, for a command to be answered. */
  readonly quorum: number
  /** How many must hold a checkpoint on their disks before it is surely still there when some of them are gone. */
  readonly holders: number
  /** What its replicas work with, besides messages and the time: whoever runs one opens nothing else for it. */
  readonly uses: ReadonlyArray<"log" | "journal" | "checkpoints">
  /** What a replica keeps of its checkpoints, where it has any: enough to begin with, or one shard, which needs those of others. */
  readonly storage?: "copies" | "shards"
  /** How actors are woken, and what commands did to them is told, where that is not as in all others. */
  readonly state?: ConvergingState
  /** How often a replica is told the time, milliseconds. */
  readonly tickMs: number
  /** What whoever chose its rules may not have meant. */
  readonly warning?: string | undefined
  /** Where a caller may say how many replicas a call reads. Throws RangeError for a number that cannot be met, or is too small for such `reads`. */
  checkReadQuorum?(r: number, reads?: Reads): void
  /** What a query sees where its caller does not say. Default: as much as the mode can promise. */
  readonly defaultReads?: Reads
  /** What callers may look for in vain, each with the reason and what to do, in sentences. */
  readonly lacks?: Readonly<Partial<Record<Consistency | "converged", string>>>
  /** Where an actor lives on some of the voters, and moves when they change. */
  readonly moves?: Moves
  /** What replicas attest in a log, for whoever reads it from here on, with this roster. */
  certificates(log: { readonly from: number; readonly roster: Roster }): Certificates
  replica(options: ReplicaOptions): ReplicaProtocol
  client<Call extends Submission>(options: ClientOptions): ClientProtocol<Call>
}

/** What an operator goes by who changes a roster with which actors move. */
export interface Moves {
  /** So many voters may be silent meanwhile. */
  readonly silentMax: number
  /** And so many when one begins, if those beyond that are removed by it. */
  readonly silentWithRemovedMax: number
  /** What a replica says of itself in a message to all its peers, at least once a second; undefined for any other message. */
  reportIn(bytes: Uint8Array): MoveReport | undefined
}

/** How far one replica is with the roster that it follows. */
export interface MoveReport extends Pick<QuorumStatus, "isFilled" | "foreign"> {
  readonly roster: Roster
  /** It has caught up since it started. */
  readonly isReady: boolean
}

/** Gathers what replicas attest of their checkpoints. */
export interface Certificates {
  read(entries: ReadonlyArray<Entry>): void
  /** The last checkpoint that so many replicas hold on their disks that the log is not needed below it. */
  readonly durable: { readonly seq: number } | undefined
}

/** One partition of one group, as callers and replicas agree on it. */
export interface Membership {
  readonly group: GroupName
  readonly partition: Partition
  /**
   * For a replica that uses the log: the roster that the group was made with; it reads the later ones there. For any other, and for a client: the current
   * one, as far as is known.
   */
  readonly roster: Roster
  /** Tells this log from another of the same name that was made in its place. */
  readonly logId: string
}

/** What replicas ask of each other. */
export interface Caution {
  /** So many say the same of a state, or of a log, before it is believed: one of them is surely right. */
  readonly quorum: number
  /** So many hold a checkpoint before the log below it may go. */
  readonly holders: number
}

/**
 * What a replica's disk holds at its start, by recorded fact.
 * - `"first-start"`: nothing, and the replica has never acknowledged anything.
 * - `"intact"`: all that the replica has acknowledged.
 * - `"lost"`: perhaps less, though not always nothing. It is not ready and counts in no quorum until `Recovered`.
 */
export type DiskState = "first-start" | "intact" | "lost"

export interface ReplicaOptions extends Membership {
  readonly replica: ReplicaId
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** Where classes of several modes are hosted together: as much as the most cautious of them asks for. Default: what the mode itself does. */
  readonly caution?: Caution
  /** What this replica executes with. Where it is left out, the replica takes no part in what the log states of builds. */
  readonly build?: Build
  /** It executes although the log states the same code on another engine, and may come to something else. */
  readonly acceptsEngines?: boolean
  /** Where no replica has the stated build any more, and too few can vouch for what it answered, that is given up: a developer's machine has nobody to ask. */
  readonly mayWaive?: boolean
  /** It begins with a checkpoint of the build before, and executes what follows instead of that one, as this entry states. */
  readonly takesOverAt?: number
  readonly determinism: Determinism
  /** Whether client ids name their callers. Default: `"anonymous"`. All replicas use the same. */
  readonly callers?: "anonymous" | "named" | "unrestricted"
  /** The version of the execution rules until the log states a build. Default: the current one. */
  readonly semantics?: number
  /** Bounds of the session table. A part of the replicated state: all replicas of a partition use the same. */
  readonly sessionLimits?: SessionLimits
  /** A checkpoint is taken each time that so many batches were executed. A part of the replicated state, too. */
  readonly checkpointEveryBatches?: number
  /** One is due after so many bytes of entries (where one replica executes: or of records), too, likewise. Default: however many they are. */
  readonly checkpointEveryBytes?: number
  /** How many rows of a checkpoint are taken at a time, while commands go on. Each replica may have its own number. */
  readonly checkpointRows?: number
  /** This replica was wrong before. */
  readonly probation?: Probation
  /** Where to begin: a checkpoint of this replica's own, in place of the beginning of the log. */
  readonly restore?: Checkpoint
  /** How far an earlier life of this replica has executed the log: all of that must still be there, as it was. */
  readonly before?: { readonly seq: number; readonly chain: Digest }
  /** The header of the checkpoint that it keeps a shard of: nothing to begin with, but it says what the log is executed with. */
  readonly shardOf?: Uint8Array
  /**
   * Where the rows of what was persisted can be read again: actors that are not needed leave memory. Without it, a checkpoint that the
   * replica begins with is on nobody's disk that it knows of.
   */
  readonly shelf?: Shelf
  /** Bytes of actors that stay in memory, about, although the shelf holds them. */
  readonly actorBytesMax?: number
  /** Out-of-order records that are buffered per writer. The simulator lowers it. */
  readonly bufferedRecordsMax?: number
  /** Buckets that need not be fetched of a peer's checkpoint: an earlier attempt has staged them, or they are as in the one that is kept. */
  readonly staged?: Iterable<Digest>
  /** Tells this life of the replica from all others, before and after it. (The shell draws it at random.) */
  readonly incarnation?: string
  /** What is in the journal on this replica's disk, in its order, as far as it is whole. */
  readonly journal?: Iterable<Uint8Array>
  /** For modes that read no log. Default: `"intact"`. */
  readonly disk?: DiskState
  /** The operator's override for a lost disk: recover from the peers that answer, without waiting for the rest. */
  readonly acceptsDataLoss?: boolean
  /** Watches commands that are traced, where the protocol executes them itself. */
  readonly observer?: Observer
  /** Measures commands, likewise. */
  readonly stopwatch?: Stopwatch
  /** Watches where what traced commands came to goes, where one replica executes. */
  readonly shipments?: ShipmentObserver
  /** Watches who is asked for traced calls, where quorums answer. */
  readonly quorums?: QuorumObserver
}

/** A replica of one partition. It never reads a clock, draws a random number, opens a socket or awaits. */
export interface ReplicaProtocol {
  /** Without `now`, it is as late as it was told last. */
  step(input: ReplicaInput, now?: Now): ReadonlyArray<ReplicaOutput>
  readonly status: ReplicaStatus
}

/** When an input comes, by the shell's own clocks. It never decides anything that all replicas must decide alike. */
export interface Now {
  /** It never goes back, and counts from anywhere: how long something takes. */
  readonly monotonicMs: number
  /** Since 1970, as far as this machine knows: what it writes is compared with what others wrote. */
  readonly wallMs: number
}

/** What every replica is told, and what it is told of those parts that its mode uses. */
export type ReplicaInput =
  | LogInput
  | CheckpointInput
  | JournalInput
  | ExecutionInput
  /** A message of a client, unauthenticated. `server`: the one that this replica is connected to. */
  | { readonly _tag: "Message"; readonly bytes: Uint8Array; readonly server?: string | undefined }
  /** A message on the subject of this peer, which the server authenticated as far as it is configured to. */
  | { readonly _tag: "Peer"; readonly from: string; readonly bytes: Uint8Array }
  /** For a replica that reads no log: what stands beside the log. Perhaps no news. */
  | { readonly _tag: "Roster"; readonly roster: Roster }
  /** What a `Continue` asked for. */
  | { readonly _tag: "Continue" }
  /** The process is to end: the others are to go on without it. Say it until `status` says that it may leave. */
  | { readonly _tag: "Leave" }
  /** Time passes. */
  | { readonly _tag: "Tick" }

export type ReplicaOutput =
  | LogOutput
  | CheckpointOutput
  | JournalOutput
  | ExecutionOutput
  | { readonly _tag: "Send"; readonly to: ClientId; readonly bytes: Uint8Array }
  /** To one other replica of the partition, or to all of them. */
  | { readonly _tag: "Tell"; readonly bytes: Uint8Array; readonly to?: ReplicaId }
  /** There is more to do than should be done at a time: say `Continue` once what waits has had its turn. */
  | { readonly _tag: "Continue" }
  /**
   * Others contradict this replica, or go on where it cannot, or its disk is damaged: keep what it knows as evidence, forget it,
   * and begin anew, on probation, through another server. This protocol is done.
   */
  | { readonly _tag: "Rejoin"; readonly report: HaltReport }
  /** The replica refuses to go on: what it would do next could be wrong. Nothing follows. */
  | { readonly _tag: "Halt"; readonly report: HaltReport }
  /** For operators. */
  | { readonly _tag: "Report"; readonly event: ReplicaEvent }

export interface ClientOptions extends Membership {
  readonly client: ClientId
  readonly limits: ClientLimits
  /** What the caller was told before, as another client's `session` says: it is not to see less. Throws Malformed where it is none. */
  readonly session?: Uint8Array
  /** What the replicas state of their classes; the shell updates it between steps. Default: the mode is trusted. */
  readonly contracts?: Pick<StatedContracts, "revision" | "votesFor" | "modesOf">
}

/** Turns commands into decisions, for one client in one partition. `Call` is the shell's own mark of a call. */
export interface ClientProtocol<Call> {
  step(input: ClientInput<Call>): ReadonlyArray<ClientOutput<Call>>
  /** Whether anything waits: the shell sends ticks only then. */
  readonly busy: boolean
  readonly counts: ClientCounts
  /** What the caller was told, for another client that goes on for it. Nothing where every answer is up to date anyway. */
  readonly session?: Uint8Array | undefined
  /** Where replicas answer without asking each other: those that are not known to have all of this session. `Compare` asks them. */
  behind?(session: Uint8Array): ReadonlyArray<ReplicaId>
  /**
   * Where replicas vote: how many more of them may fail before decisions lack votes, as the last ones show. Undefined before the first.
   */
  margin?(nowMs: number): number | undefined
}

/** What the votes were, since the start; and what waits now. */
export interface ClientCounts {
  readonly batches: number
  readonly commands: number
  readonly matched: number
  /** The same, by replica. */
  readonly matches: ReadonlyMap<ReplicaId, number>
  /** Votes that differed from the decision, by replica. */
  readonly dissents: ReadonlyMap<ReplicaId, number>
  /** Votes of no voter, of another epoch, for another group, or that were not understood. */
  readonly strangers: number
  /** Entries that were sent again, and votes that were asked for. */
  readonly appendedAgain: number
  readonly asked: number
  /** Commands that wait for their answers now, those included that are not sent yet; and the batches that these are gathered in. */
  readonly waiting: number
  readonly unsent: number
}

/**
 * What a query sees. `"linearizable"`: everything that was answered before it began. A bound: everything that was answered so many milliseconds before,
 * and what this client was told itself; any replica may answer then. `"eventual"`: whatever is there.
 */
export type Reads = "linearizable" | { readonly maxStalenessMs: number } | "eventual"

/** What queries of a class with this mode may be told to miss; of one whose mode the compiler does not know, any of it. */
export type ReadsOf<Way> =
  Way extends Pick<Mode, "traits">
    ? {
        readonly linearizable: "linearizable"
        readonly bounded: Exclude<Reads, string>
        readonly eventual: "eventual"
      }[Way["traits"]["reads"][number]]
    : Reads

/** What `r` may be for a class with this mode: nothing, where no quorums are read. */
export type ReadQuorumOf<Way> =
  Way extends Pick<Mode, "traits">
    ? Way extends { checkReadQuorum(r: number): void }
      ? number
      : ReplicationMode extends Way
        ? number
        : never
    : number

/** A call, as its client sends it. */
export interface Submission {
  readonly type: string
  readonly member: string
  readonly key: string
  readonly args: Slice // canonical bytes of their array
  /** What the replicas hang what they do below, where the call is traced. */
  readonly trace: string | undefined
  /** What a query may miss. Default: nothing. A command has none. */
  readonly reads?: Reads | undefined
  /** How many replicas it reads, where quorums answer. Default: as its class says. */
  readonly r?: number | undefined
  /** It may take long, and shares its batch with no other call: they would have to wait for it. */
  readonly isLong?: boolean
}

export type ClientInput<Call> =
  | { readonly _tag: "Submit"; readonly calls: ReadonlyArray<Call>; readonly nowMs: number }
  /** The turn of the event loop is over: what was submitted goes out. */
  | { readonly _tag: "Flush"; readonly nowMs: number }
  /** The log's answer to an `Append`, by its token. */
  | { readonly _tag: "Appended"; readonly token: number; readonly seq: number }
  | {
      readonly _tag: "AppendRefused"
      readonly token: number
      readonly detail: string
      readonly nowMs: number
    }
  /** `detail`: what the log said, where it said anything. */
  | {
      readonly _tag: "AppendUnknown"
      readonly token: number
      readonly nowMs: number
      readonly detail?: string
    }
  /** A message on the vote subject of this replica, which the server authenticated as far as it is configured to. */
  | {
      readonly _tag: "Vote"
      readonly from: string
      readonly bytes: Uint8Array
      /** The one that this client is connected to. */
      readonly server?: string | undefined
      readonly nowMs: number
    }
  /** Nobody listened when the `Ask` of this token was sent: it was received by nobody, and never will be. */
  | { readonly _tag: "Unheard"; readonly token: number; readonly nowMs: number }
  | { readonly _tag: "Reconnected"; readonly nowMs: number }
  /** What was read after a `Refresh`: perhaps no news. */
  | { readonly _tag: "Roster"; readonly roster: Roster; readonly nowMs: number }
  /** Ask all replicas how far they are, for `behind`. */
  | { readonly _tag: "Compare"; readonly nowMs: number }
  /** Wait again for a command that ended undecided. */
  | { readonly _tag: "Retry"; readonly number: number; readonly call: Call; readonly nowMs: number }
  /** `heardMs`: all that the server had for this client by then is here, as far as is known. Where it is left out, nothing is on the way. */
  | { readonly _tag: "Tick"; readonly nowMs: number; readonly heardMs?: number }
  /** The caller goes away: everything that waits is settled now. */
  | { readonly _tag: "Close"; readonly nowMs: number }

export type ClientOutput<Call> =
  /** `calls`: whose commands these bytes are; undefined for one that has ended. */
  | {
      readonly _tag: "Append"
      readonly token: number
      readonly bytes: Uint8Array
      readonly calls: ReadonlyArray<Call | undefined>
    }
  /** With a token: the protocol wants to know where nobody listens (`Unheard`). */
  | {
      readonly _tag: "Ask"
      readonly replica: ReplicaId
      readonly bytes: Uint8Array
      readonly token?: number
      readonly calls?: ReadonlyArray<Call | undefined>
    }
  /** All that was decided together. `calls`: whose commands had these outcomes, in their order; undefined for one that has ended. */
  | {
      readonly _tag: "Settle"
      readonly calls: ReadonlyArray<Call | undefined>
      readonly outcomes: ReadonlyArray<Outcome>
      /** Where they stand in the order of all commands, where the mode has one. */
      readonly seq?: number
      /** Where replicas vote: how that went. */
      readonly decision?: Decision
    }
  /** `calls`: those that it was sent with, in their order, where that is known. */
  | {
      readonly _tag: "Fail"
      readonly call: Call
      readonly error: LockstepError
      readonly calls?: ReadonlyArray<Call | undefined>
    }
  /** The group may have another roster by now: read it where it is written beside the log. */
  | { readonly _tag: "Refresh" }
  | ({ readonly _tag: "Late" } & LateVote)
  /** With the commands, by index, whose outcomes differed: none where others differ than these, or nobody knows. */
  | ({ readonly _tag: "Dissent"; readonly differing: () => ReadonlyArray<number> } & Dissent)
