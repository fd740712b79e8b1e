import type { ReplicaId } from "@lockstep/core"
import type { TermReport } from "@lockstep/replication"
import { nameOf, type Page, type Proclamation } from "./chronicle.ts"

/** In each term all replicas say the same: who is the primary, and where that one begins. */
export function checkOnePrimary(proclamations: ReadonlyArray<Proclamation>): ReadonlyArray<string> {
  const known = new Map<number, Proclamation>()
  return proclamations.flatMap((proclamation) => {
    const { replica, report } = proclamation
    const other = known.get(report.term)
    if (other === undefined) known.set(report.term, proclamation)
    if (other === undefined || saying(other.report) === saying(report)) return []
    return [
      `term ${report.term}: ${replica} says ${saying(report)}, and ${other.replica} ${saying(other.report)}`,
    ]
  })
}

/** Records that one primary made. */
export interface TermBegan {
  readonly term: number
  readonly first: Page
  readonly last: Page
  /** Up to here its primary called its history acknowledged. */
  readonly acknowledged: number
}

/**
 * What each primary begins with is a prefix, without holes, of what the one before had; and that is what the log said of it. `mayPassOver`: a
 * primary who acknowledged nothing that it made leaves nothing behind where any backup may be the next one, and that one then has what it had before.
 */
export function checkSuccession(
  terms: ReadonlyArray<TermBegan>,
  proclamations: ReadonlyArray<Pick<Proclamation, "report">>,
  { mayPassOver = false }: { readonly mayPassOver?: boolean } = {},
): ReadonlyArray<string> {
  const starts = new Map(proclamations.map(({ report }) => [report.term, report.position]))
  return terms.flatMap(({ term, first }, i) => {
    const { position } = first.record
    const start = starts.get(term)
    if (start !== undefined && start !== position - 1)
      return [`the primary of term ${term} was to begin after ${start}, and made record ${position} first`]
    const before = terms[i - 1]?.last
    const since = mayPassOver ? terms.slice(0, i).findLastIndex(acknowledgedItsOwn) : i - 1
    const may = terms.slice(Math.max(0, since), i)
    const isPrefix = first.before === undefined || may.some(({ last }) => isIn(first.before, last))
    return isPrefix
      ? []
      : [
          `the primary of term ${term} began with ${nameOf(first.before)}, and the one before had ${nameOf(before)}`,
        ]
  })
}

function acknowledgedItsOwn({ first, acknowledged }: TermBegan): boolean {
  return acknowledged >= first.record.position
}

/** Whether a history that ends there has this record. */
function isIn(page: Page | undefined, end: Page | undefined): boolean {
  for (let at = end; at !== undefined; at = at.before) if (at === page) return true
  return false
}

function saying({
  primary,
  position,
}: { readonly primary: ReplicaId | undefined } & Pick<TermReport, "position">) {
  return `${primary ?? "nobody"} from ${position}`
}
