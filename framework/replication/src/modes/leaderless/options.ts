import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { QuorumObserver } from "../../protocol/quorum.ts"

export interface LeaderlessReplicaOptions extends ReplicaOptions {
  /** Observes the quorum rounds of traced calls. */
  readonly quorums?: QuorumObserver
}
