import type { ReplicaOptions, ReplicaOutput, ReplicaProtocol } from "../protocol/mode.ts"
import { initialStatus, type ReplicaStatus } from "../protocol/status.ts"

/**
 * A placeholder protocol for a replica whose log was deleted and recreated. It executes nothing until an
 * operator intervenes. The replica must not start on the new log, because that would discard acknowledged
 * state. If f+1 replicas did so, they would form a quorum with empty state.
 */
export class OrphanedReplica implements ReplicaProtocol {
  readonly status: ReplicaStatus
  #hasReported = false

  /**
   * `applied` is the number of entries of the lost log that this replica executed. `why` is the message for
   * the operator.
   */
  constructor(
    options: Pick<ReplicaOptions, "logId" | "roster" | "replica">,
    { lostLog, applied, why }: { readonly lostLog: string; readonly applied: number; readonly why: string },
  ) {
    this.status = { ...initialStatus(options), applied, waits: why, lostLog }
  }

  step(): ReadonlyArray<ReplicaOutput> {
    if (this.#hasReported) return []
    this.#hasReported = true
    return [{ _tag: "Report", event: { event: "waits", detail: this.status.waits ?? "" } }]
  }
}
