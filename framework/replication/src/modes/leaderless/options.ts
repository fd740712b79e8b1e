import type { UncomparedDiskOptions } from "../../protocol/journal.ts"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { QuorumObserver } from "../../protocol/quorum.ts"

export interface LeaderlessReplicaOptions extends ReplicaOptions, UncomparedDiskOptions {
  /**
   * An observer for distributed tracing. For each traced call, the observer is notified when a quorum read or
   * quorum write starts and when it ends.
   */
  readonly quorums?: QuorumObserver
}
