import type { PrimaryNotice, ReplicaStatus, TermBegun, TermReport, TermStatus } from "@lockstep/replication"

// A term was a reign once, counted by an epoch, and its primary was a master. Programs that read events and the status by those names go on.

/** @deprecated Say {@link TermReport}. */
export interface ReignReport extends TermReport {
  /** @deprecated Say `term`. */
  readonly epoch: number
  /** @deprecated Say `primary`. */
  readonly master: TermReport["primary"]
}

/** A replica's status, by the names of today and those of before. */
export interface HostStatus extends ReplicaStatus {
  /** @deprecated Say `term`. */
  readonly reign?: TermStatus & ReignReport & FormerIsPrimary
}

/** {@link TermBegun}, likewise. */
export type TermBegunEvent = TermBegun & ReignReport & FormerIsPrimary
/** {@link PrimaryNotice}, likewise. */
export type PrimaryEvent = PrimaryNotice & Pick<ReignReport, "epoch">

interface FormerIsPrimary {
  /** @deprecated Say `isPrimary`. */
  readonly isMaster: boolean
}

export function withFormerNames<Report extends TermReport & { readonly isPrimary: boolean }>(
  report: Report,
): Report & ReignReport & FormerIsPrimary {
  return { ...report, epoch: report.term, master: report.primary, isMaster: report.isPrimary }
}

export function hostStatus(status: ReplicaStatus): HostStatus {
  return status.term === undefined ? status : { ...status, reign: withFormerNames(status.term) }
}
