import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { QuorumObserver } from "../../protocol/quorum.ts"

export interface LeaderlessReplicaOptions extends ReplicaOptions {
  /**
   * Receives the start and the result of each quorum read and quorum write of a call that has distributed
   * tracing enabled.
   */
  readonly quorums?: QuorumObserver
}
