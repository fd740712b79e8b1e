import type { VersionVector } from "../../crdt/version.ts"
import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import type { Identity } from "./identity.ts"
import type { Ledger } from "./ledger.ts"
import type { Peers } from "./peers.ts"
import type { Readiness } from "./readiness.ts"
import type { Shipments } from "./shipments.ts"

/** What the parts of one replica share. */
export interface ReplicaState {
  readonly options: ReplicaOptions
  readonly identity: Identity
  readonly ledger: Ledger
  readonly peers: Peers
  readonly shipments: Shipments
  /** What all replicas have, as far as is known. */
  stable: VersionVector
  readonly readiness: Readiness
  /** By a clock that never goes back. */
  nowMs: number
  /** By the machine's clock. */
  wallMs: number
  /** Commands and queries. */
  executed: number
  readonly say: (...outputs: ReadonlyArray<ReplicaOutput>) => void
}
