import type { Executed, Execution } from "@lockstep/actor"
import type { ClientId, ReplicaId, Roster } from "@lockstep/core"
import type {
  Library,
  Membership,
  Now,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
  ReplicaStatus,
  ReplicationMode,
  TransferAnswer,
  TransferRequest,
} from "@lockstep/replication"
import type { SimulatedDisk } from "./disk.ts"
import type { SimulatedLog } from "./log.ts"
import type { Network } from "./network.ts"
import type { Random } from "../simulator/random.ts"
import type { Schedule } from "../simulator/schedule.ts"

/** Where a replica sends things. */
export interface Surroundings {
  readonly schedule: Schedule
  readonly network: Network
  readonly log: SimulatedLog
  toClient(from: ReplicaId, to: ClientId, bytes: Uint8Array): void
  /** To all of them, where nobody is named. */
  toPeers(from: ReplicaId, bytes: Uint8Array, to?: ReplicaId): void
  toPeer(from: ReplicaId, to: ReplicaId, request: TransferRequest): void
  onTruncatable(below: number): void
  /** The roster as it is written beside the log. */
  copied(): { readonly roster: Roster; readonly rosterSince: number | undefined }
}

/** What a mode adds to a replica: what its protocol begins with, and whoever watches it, or speaks in its place. */
export interface Attendant {
  /** Another life begins, with this checkpoint. */
  begin(
    header: Uint8Array | undefined,
  ): Pick<ReplicaOptions, "build" | "definitions" | "incarnation" | "journal"> & Partial<ReplicaOptions>
  /** The protocol takes a step. Yields what the replica says of it. */
  step(protocol: ReplicaProtocol, input: ReplicaInput, now: Now): ReadonlyArray<ReplicaOutput>
  /** The replica is about to carry this out. */
  says?(output: ReplicaOutput): void
  /** It has read entries of the log. */
  reads?(status: ReplicaStatus): void
  /** It executes a command that the others do not; `done` is told after a while. */
  execute?(execution: Execution, done: (executed: Executed) => void): void
  /** It reads out a checkpoint to a peer, and perhaps not as it is. */
  serve?(disk: Library, request: TransferRequest): ReadonlyArray<TransferAnswer>
}

/** What a simulated replica is. */
export interface SimulatedReplicaOptions extends Surroundings {
  readonly replica: ReplicaId
  readonly mode: ReplicationMode
  readonly membership: Membership
  readonly attendant: Attendant
  readonly settings: Pick<
    ReplicaOptions,
    | "actorBytesMax"
    | "checkpointEveryBatches"
    | "checkpointEveryBytes"
    | "checkpointRows"
    | "determinism"
    | "observer"
    | "sessionLimits"
  >
  readonly disk: SimulatedDisk
  readonly random: Random
  /** By how much its clock is quicker or slower than the others, drawn for each life. */
  readonly drawClockRate: (random: Random) => number
}
