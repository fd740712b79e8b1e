import type { ReplicaId } from "@lockstep/core"
import type { TermReport } from "@lockstep/replication"
import { recordLabelOf, type HistoryNode, type TermAnnouncement } from "./history-recorder.ts"

/** Checks that all replicas agree on each term's primary and start position. */
export function checkOnePrimaryPerTerm(
  announcements: ReadonlyArray<TermAnnouncement>,
): ReadonlyArray<string> {
  const known = new Map<number, TermAnnouncement>()
  return announcements.flatMap((announcement) => {
    const { replica, report } = announcement
    const other = known.get(report.term)
    if (other === undefined) known.set(report.term, announcement)
    if (other === undefined || describeAnnouncement(other.report) === describeAnnouncement(report)) return []
    return [
      `term ${report.term}: ${replica} reports ${describeAnnouncement(report)}, but ${other.replica} reports ${describeAnnouncement(other.report)}`,
    ]
  })
}

/** The range of records that the primary of one term created. */
export interface JournalRangeOfTerm {
  readonly term: number
  readonly first: HistoryNode
  readonly last: HistoryNode
  /** The highest position that the term's primary acknowledged. */
  readonly acknowledged: number
}

/**
 * Checks that each new primary continues the history (sequence of journal records) of the previous primary.
 * The new primary must start from a gap-free prefix of that history. The prefix must end at the position that
 * the log recorded as the start of the new term.
 *
 * `mayPassOver` relaxes the check for a previous primary that created records but acknowledged none of them.
 * The new primary may then continue the history of an earlier primary instead. So may the winner of an unclean
 * election, whose term is one of `uncleanTerms`.
 */
export function checkNewPrimariesContinueHistory(
  terms: ReadonlyArray<JournalRangeOfTerm>,
  announcements: ReadonlyArray<Pick<TermAnnouncement, "report">>,
  {
    mayPassOver = false,
    uncleanTerms = [],
  }: { readonly mayPassOver?: boolean; readonly uncleanTerms?: ReadonlyArray<number> } = {},
): ReadonlyArray<string> {
  const starts = new Map(announcements.map(({ report }) => [report.term, report.position]))
  return terms.flatMap(({ term, first }, i) => {
    const { position } = first.record
    const start = starts.get(term)
    if (start !== undefined && start !== position - 1)
      return [
        `the first record of the primary of term ${term} is at position ${position}, but should directly follow position ${start}, where the term began`,
      ]
    const before = terms[i - 1]?.last
    const since = mayPassOver ? terms.slice(0, i).findLastIndex(acknowledgedItsOwn) : i - 1
    const isUnclean = uncleanTerms.some((one) => one <= term && one > (terms[i - 1]?.term ?? 0))
    const may = terms.slice(isUnclean ? 0 : Math.max(0, since), i)
    const isPrefix = first.before === undefined || may.some(({ last }) => historyContains(first.before, last))
    return isPrefix
      ? []
      : [
          `the primary of term ${term} started from record ${recordLabelOf(first.before)}, which is not in the previous primary's history (last record: ${recordLabelOf(before)})`,
        ]
  })
}

function acknowledgedItsOwn({ first, acknowledged }: JournalRangeOfTerm): boolean {
  return acknowledged >= first.record.position
}

/** Whether the history that ends at `end` contains `node`. */
function historyContains(node: HistoryNode | undefined, end: HistoryNode | undefined): boolean {
  for (let at = end; at !== undefined; at = at.before) if (at === node) return true
  return false
}

function describeAnnouncement({
  primary,
  position,
}: { readonly primary: ReplicaId | undefined } & Pick<TermReport, "position">) {
  return `${primary ?? "nobody"} from ${position}`
}
