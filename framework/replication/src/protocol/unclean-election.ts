import type { ReplicaId, Roster } from "@lockstep/core"
import type { SuccessionOffer, TermStatus } from "./term.ts"

/** A replica's report on a partition with a primary. */
export interface ElectionReport {
  readonly applied: number
  readonly term?: Pick<TermStatus, "inSync" | "leased" | "offer"> | undefined
}

/** The way out for a partition whose in-sync replicas, `gone`, are dead or have lost their disks. */
export type UncleanElectionPlan = { readonly gone: ReadonlyArray<ReplicaId> } & (
  | { readonly _tag: "Elect"; readonly offer: SuccessionOffer }
  /** These members may have more records than those that have made an offer. */
  | { readonly _tag: "Wait"; readonly awaited: ReadonlyArray<ReplicaId> }
)

/**
 * Chooses the most advanced member of an asynchronous partition that cannot elect an in-sync replica. Returns
 * undefined if the partition needs no unclean election, or has no member that could win one. `staying` are the
 * replicas that the operator keeps. Any other counts as dead if it has not reported.
 */
export function planUncleanElection(
  reports: ReadonlyMap<string, ElectionReport>,
  { roster, staying }: { readonly roster: Roster; readonly staying: ReadonlyArray<string> },
): UncleanElectionPlan | undefined {
  const [latest] = [...reports.values()].toSorted((a, b) => b.applied - a.applied)
  if (latest?.term === undefined || [...reports.values()].some(({ term }) => term?.leased)) return undefined
  const offerOf = (replica: ReplicaId): SuccessionOffer | undefined => {
    const report = reports.get(replica)
    return report?.applied === latest.applied ? report.term?.offer : undefined
  }
  const isAwaited = (replica: ReplicaId): boolean =>
    offerOf(replica) === undefined && (reports.has(replica) || staying.includes(replica))
  const [gone, members] = [latest.term.inSync, [...roster.voters, ...roster.standbys]]
  const [offer] = members
    .flatMap((replica) => offerOf(replica) ?? [])
    .toSorted((a, b) => b.lastTerm - a.lastTerm || b.position - a.position)
  if (offer === undefined || gone.some(isAwaited)) return undefined
  const awaited = members.filter(isAwaited)
  return awaited.length > 0 ? { _tag: "Wait", gone, awaited } : { _tag: "Elect", gone, offer }
}
