import type { ExecutionResult, ExecutionRequest } from "@lockstep/actor"
import type { ClientId, ReplicaId, Roster } from "@lockstep/core"
import type {
  ChannelOutput,
  CheckpointTransferSource,
  PartitionMembership,
  ClockReading,
  ReplicaInput,
  AnyReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
  ReplicaStatus,
  ReplicationMode,
  TransferReply,
  TransferRequest,
} from "@lockstep/replication"
import type { SimulatedDisk } from "./disk.ts"
import type { SimulatedEffectRunner } from "./effect-runner.ts"
import type { SimulatedLog } from "./log.ts"
import type { SimulatedNetwork } from "./network.ts"
import type { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

/**
 * The parts of the simulation that a replica uses: the event schedule, the network, the log, and functions
 * that send messages to clients and peers.
 */
interface SimulatedReplicaEnvironment {
  readonly schedule: EventSchedule
  readonly network: SimulatedNetwork
  readonly log: SimulatedLog
  toClient(from: ReplicaId, to: ClientId, bytes: Uint8Array): void
  /** Sends to the peer `to`, or to all peers if `to` is omitted. */
  toPeers(from: ReplicaId, bytes: Uint8Array, to?: ReplicaId): void
  toPeer(from: ReplicaId, to: ReplicaId, request: TransferRequest): void
  onTruncatable(below: number): void
  /**
   * Returns the copy of the roster that is stored in the log's metadata, and the log position at which that
   * roster was appended.
   */
  rosterCopy(): { readonly roster: Roster; readonly rosterSince: number | undefined }
}

/**
 * Mode-specific hooks of a simulated replica. They supply the protocol's options, observe its steps, and may
 * alter its outputs.
 */
export interface SimulatedReplicaHooks {
  /**
   * Called whenever the replica creates a new instance of its replication protocol, for example at a restart.
   * Returns the mode-specific options for that instance. `header` is the header of the checkpoint that the
   * replica is restoring, or undefined if there is no such checkpoint.
   */
  onStart(
    header: Uint8Array | undefined,
  ): Pick<AnyReplicaOptions, "build" | "definitions" | "incarnation" | "journal"> & Partial<AnyReplicaOptions>
  /**
   * Passes one input to the replica's protocol, and returns the outputs that the replica must perform. An
   * implementation may alter the outputs, for example to simulate a Byzantine replica.
   */
  step(protocol: ReplicaProtocol, input: ReplicaInput, now: ClockReading): ReadonlyArray<ReplicaOutput>
  /**
   * Called just before the replica carries out an action that its protocol requested, such as sending a
   * message or writing to disk.
   */
  onOutput?(output: ReplicaOutput): void
  /** Whether the replica begins out of service. */
  readonly isRetired?: boolean
  /** Whether the protocol is told where the log has stored its entries. */
  readonly needsAcks?: boolean
  /** Called after the protocol has processed log entries. */
  onEntriesRead?(status: ReplicaStatus): void
  /**
   * Executes a batch of commands, and calls `done` with the result after a simulated delay. Used in
   * replication modes in which only one replica executes each command.
   */
  execute?(execution: ExecutionRequest, done: (executed: ExecutionResult) => void): void
  /**
   * Carries out a request that concerns other partitions. Replies go to `SimulatedReplica.handleChannelInput`.
   * Without this hook, packets are lost and lookups fail.
   */
  toChannels?(output: ChannelOutput): void
  /** Overrides how the replica serves a checkpoint to a peer, for example to corrupt it. Undefined means as usual. */
  serve?(disk: CheckpointTransferSource, request: TransferRequest): ReadonlyArray<TransferReply> | undefined
}

export interface SimulatedReplicaOptions extends SimulatedReplicaEnvironment {
  readonly replica: ReplicaId
  readonly mode: ReplicationMode
  readonly membership: PartitionMembership
  readonly hooks: SimulatedReplicaHooks
  readonly settings: Pick<
    AnyReplicaOptions,
    | "actorBytesMax"
    | "actorHeadroom"
    | "isHeapCrowded"
    | "changedBytesMin"
    | "checkpointEveryBatches"
    | "checkpointEveryBytes"
    | "checkpointRows"
    | "determinism"
    | "proposedSecret"
    | "observer"
    | "partitions"
    | "replayBytesMin"
    | "sessionLimits"
    | "tags"
    | "unwrittenBytesMax"
  >
  readonly disk: SimulatedDisk
  /** The pause before each pass of the scrubber. Without it, only what the replica serves is verified. */
  readonly scrubRestMs?: number | undefined
  readonly effects: SimulatedEffectRunner
  readonly random: Random
  /**
   * Returns a random speed for the replica's clock, where 1 is the speed of simulated time. Called each time
   * the replica starts.
   */
  readonly generateClockRate: (random: Random) => number
}
