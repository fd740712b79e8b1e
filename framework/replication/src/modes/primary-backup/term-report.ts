import type { PrimaryChange, TermStarted, TermReport } from "../../protocol/term.ts"
import type { ReplicaState } from "./replica-state.ts"
import type { TermState } from "./term-tracker.ts"

/** Describes how a replica became the primary. */
export interface PromotionToPrimary extends Pick<PrimaryChange, "cause"> {
  /** The state of the previous term. */
  readonly before: TermState
  /**
   * The local time at which this replica last received a message from the previous primary. Used to report
   * how long the group was without a primary.
   */
  readonly silentSinceMs: number
}

/** Summarises the current term for status reports and events. */
export function summarizeCurrentTerm({ terms, rules }: ReplicaState): TermReport {
  const { term, primary, inSync, acknowledgements, start, lossWindow } = terms.current
  return {
    term,
    primary: primary?.replica,
    inSync: inSync.map(({ replica }) => replica),
    acknowledgements,
    degraded: rules.replication === "semi-synchronous" && acknowledgements < rules.acknowledgements,
    position: start,
    lossWindow,
  }
}

/** Builds the event that reports the start of a new term. */
export function createTermStartedEvent(
  state: ReplicaState,
  { before, cause, isPrimary }: Omit<PromotionToPrimary, "silentSinceMs"> & Pick<TermStarted, "isPrimary">,
): TermStarted {
  return { ...summarizeCurrentTerm(state), cause, before: before.primary?.replica, isPrimary }
}
