import type { ReplicaOptions, ReplicaOutput, ReplicaProtocol } from "../protocol/mode.ts"
import { initialStatus, type ReplicaStatus } from "../protocol/status.ts"

/**
 * A replica whose log is gone, and another one is in its place. It holds what was answered, and so does nothing: it would forget that if it began with the new log,
 * and f+1 that did would speak for a group that remembers nothing. An operator decides.
 */
export class OrphanedReplica implements ReplicaProtocol {
  readonly status: ReplicaStatus
  #hasTold = false

  /** `applied` entries of the lost log were executed here; `why` is for the operator. */
  constructor(
    options: Pick<ReplicaOptions, "logId" | "roster" | "replica">,
    { lostLog, applied, why }: { readonly lostLog: string; readonly applied: number; readonly why: string },
  ) {
    this.status = { ...initialStatus(options), applied, waits: why, lostLog }
  }

  step(): ReadonlyArray<ReplicaOutput> {
    if (this.#hasTold) return []
    this.#hasTold = true
    return [{ _tag: "Report", event: { event: "waits", detail: this.status.waits ?? "" } }]
  }
}
