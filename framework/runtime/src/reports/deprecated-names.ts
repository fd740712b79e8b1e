import type {
  PrimaryLifecycleEvent,
  ReplicaStatus,
  TermStarted,
  TermReport,
  TermStatus,
} from "@lockstep/replication"

// Deprecated aliases in events and status, for programs that read them: `reign` and `epoch` for the term, and
// `master` for the primary.

/** @deprecated Use {@link TermReport}. */
export interface ReignReport extends TermReport {
  /** @deprecated Use `term`. */
  readonly epoch: number
  /** @deprecated Use `primary`. */
  readonly master: TermReport["primary"]
}

/** A replica's status for one partition, including deprecated field aliases. */
export interface HostStatus extends ReplicaStatus {
  /** The partition's number. */
  readonly partition: number
  /** @deprecated Use `term`. */
  readonly reign?: TermStatus & ReignReport & DeprecatedIsMaster
}

/**
 * The event that reports a new primary term: a {@link TermStarted}, plus deprecated aliases of its fields.
 */
export type TermStartedEvent = TermStarted & ReignReport & DeprecatedIsMaster
/**
 * An event that only the primary replica emits: a {@link PrimaryLifecycleEvent}, plus the field `epoch` as a
 * deprecated alias of `term`.
 */
export type PrimaryReplicaEvent = PrimaryLifecycleEvent & Pick<ReignReport, "epoch">

interface DeprecatedIsMaster {
  /** @deprecated Use `isPrimary`. */
  readonly isMaster: boolean
}

export function withDeprecatedNames<Report extends TermReport & { readonly isPrimary: boolean }>(
  report: Report,
): Report & ReignReport & DeprecatedIsMaster {
  return { ...report, epoch: report.term, master: report.primary, isMaster: report.isPrimary }
}

export function hostStatusOf(status: ReplicaStatus, partition: number): HostStatus {
  return { ...status, partition, ...(status.term && { reign: withDeprecatedNames(status.term) }) }
}
