import type { ReplicaId } from "@lockstep/core"
import type { TermReport } from "@lockstep/replication"
import { nameOf, type Page, type Proclamation } from "./chronicle.ts"

/** Checks that all replicas agree on each term's primary and start position. */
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

/** The range of records that the primary of one term created. */
export interface TermBegan {
  readonly term: number
  readonly first: Page
  readonly last: Page
  /** The highest position that the term's primary acknowledged. */
  readonly acknowledged: number
}

/**
 * Checks that each primary starts with a gap-free prefix of its predecessor's history, at the position that
 * the log recorded.
 *
 * With `mayPassOver`, a primary that acknowledged none of its own records may be skipped. Any backup can
 * succeed it, and that backup still has the history of an earlier term.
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
      return [
        `the primary of term ${term} should have continued after position ${start}, but its first record is at ${position}`,
      ]
    const before = terms[i - 1]?.last
    const since = mayPassOver ? terms.slice(0, i).findLastIndex(acknowledgedItsOwn) : i - 1
    const may = terms.slice(Math.max(0, since), i)
    const isPrefix = first.before === undefined || may.some(({ last }) => isIn(first.before, last))
    return isPrefix
      ? []
      : [
          `the primary of term ${term} started from record ${nameOf(first.before)}, which is not in the previous primary's history (last record: ${nameOf(before)})`,
        ]
  })
}

function acknowledgedItsOwn({ first, acknowledged }: TermBegan): boolean {
  return acknowledged >= first.record.position
}

/** Whether the history that ends at `end` contains `node`. */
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
