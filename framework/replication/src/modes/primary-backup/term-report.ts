import type { Succession, TermBegun, TermReport } from "../../protocol/term.ts"
import type { ReplicaState } from "./replica-state.ts"
import type { Term } from "./terms.ts"

/** How a replica became the primary. */
export interface Accession extends Pick<Succession, "cause"> {
  /** The term before. */
  readonly before: Term
  /** Since when this replica has heard of no primary, by its own clock. */
  readonly silentSinceMs: number
}

/** What the log says of the current primary. */
export function termReport({ terms, rules }: ReplicaState): TermReport {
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

/** The same, where it is another from here on. */
export function begunReport(
  state: ReplicaState,
  { before, cause, isPrimary }: Omit<Accession, "silentSinceMs"> & Pick<TermBegun, "isPrimary">,
): TermBegun {
  return { ...termReport(state), cause, before: before.primary?.replica, isPrimary }
}
