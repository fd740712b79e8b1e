import type { VersionVector } from "../../crdt/version.ts"
import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import type { Identity } from "./identity.ts"
import type { Ledger } from "./ledger.ts"
import type { Peers } from "./peers.ts"
import type { Readiness } from "./readiness.ts"
import type { Shipments } from "./shipments.ts"

/** State shared by the components of one multi-master replica. */
export interface ReplicaState {
  readonly options: ReplicaOptions
  readonly identity: Identity
  readonly ledger: Ledger
  readonly peers: Peers
  readonly shipments: Shipments
  /** The causally stable vector: the records that all replicas are known to have. */
  stable: VersionVector
  readonly readiness: Readiness
  /** Monotonic time of the current step. */
  nowMs: number
  /** Wall-clock time of the current step. */
  wallMs: number
  /** Number of commands and queries executed by this incarnation. */
  executed: number
  readonly say: (...outputs: ReadonlyArray<ReplicaOutput>) => void
}
