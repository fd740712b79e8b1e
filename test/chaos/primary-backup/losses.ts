import type { Check } from "../checks.ts"
import type { TermHistory, Execution, Term } from "./term-history.ts"

/** Acknowledged writes that are missing at the end. */
export interface Losses {
  readonly lost: ReadonlySet<number>
  /** The failovers that reported a loss window, and the number of writes that each lost. */
  readonly windows: ReadonlyArray<{ readonly epoch: number; readonly window: number; readonly lost: number }>
  readonly checks: ReadonlyArray<Check>
}

interface Fate extends Execution {
  readonly item: number
  readonly survived: boolean
  /** The entry was executed more than once, so its position in the order of acknowledgements is unknown. */
  readonly isAmbiguous: boolean
}

/**
 * Checks an asynchronous group's losses. In each term, the surviving acknowledged writes must be a prefix of
 * the execution order, and no failover may lose more than it reported. Each client has one caller, so each
 * call is a batch with its own position.
 */
export function checkLosses(
  acknowledged: ReadonlyArray<number>,
  surviving: ReadonlySet<number>,
  termHistory: Pick<TermHistory, "executions" | "terms">,
): Losses {
  const unexplained: Array<string> = []
  const fates = acknowledged.flatMap((item): ReadonlyArray<Fate> => {
    const [first, ...again] = termHistory.executions.get(item) ?? []
    if (first !== undefined)
      return [{ ...first, item, survived: surviving.has(item), isAmbiguous: again.length > 0 }]
    unexplained.push(`${item} was acknowledged, but no replica executed it`)
    return []
  })
  const ofEpoch = Map.groupBy(fates, ({ epoch }) => epoch)
  const survivingEpochs = [...ofEpoch].filter(([, of]) => of.some(({ survived }) => survived))
  const windows = new Map<number, { readonly epoch: number; readonly window: number; lost: number }>()
  for (const { epoch, lossWindow: window } of termHistory.terms)
    windows.set(epoch, { epoch, window, lost: 0 })
  for (const [epoch, of] of ofEpoch) {
    const lost = of.filter(({ survived }) => !survived)
    if (lost.length === 0) continue
    // A surviving write of a later term builds on everything before it, so failovers after that term cannot
    // explain the loss.
    const until = Math.min(...survivingEpochs.map(([later]) => later).filter((later) => later > epoch))
    const failovers = termHistory.terms.filter((term) => term.epoch > epoch && term.epoch <= until)
    const excess = share(lost.length, failovers, windows)
    if (excess > 0)
      unexplained.push(
        `epoch ${epoch} lost ${lost.length} writes, ${excess} more than ${JSON.stringify(failovers)} reported`,
      )
  }
  const lost = new Set(fates.filter(({ survived }) => !survived).map(({ item }) => item))
  const reported = [...windows.values()].filter(({ window }) => window > 0)
  const total = reported.reduce((sum, { window }) => sum + window, 0)
  return {
    lost,
    windows: reported,
    checks: [
      {
        rule: "no failover lost more than it reported",
        judged: `${lost.size} lost, ${total} reported in ${reported.length} of ${termHistory.terms.length} terms`,
        broken: unexplained,
      },
      prefixes(ofEpoch),
    ],
  }
}

/** Checks that each term's surviving writes are the ones that it executed first. */
function prefixes(ofEpoch: ReadonlyMap<number, ReadonlyArray<Fate>>): Check {
  const broken: Array<string> = []
  let ambiguous = 0
  for (const [epoch, of] of ofEpoch) {
    const clear = of.filter(({ isAmbiguous }) => !isAmbiguous)
    ambiguous += of.length - clear.length
    const ordered = clear.toSorted((a, b) => a.serial - b.serial)
    const end = ordered.findIndex(({ survived }) => !survived)
    const stray = end < 0 ? undefined : ordered.slice(end).find(({ survived }) => survived)
    if (stray !== undefined)
      broken.push(`epoch ${epoch} lost ${ordered[end]?.item}, but kept the later ${stray.item}`)
  }
  return {
    rule: "the surviving writes of each term are a prefix",
    judged: `${ofEpoch.size} terms; ${ambiguous} re-executed entries were excluded`,
    broken,
  }
}

/** Assigns losses to these failovers, in order. Returns the number that exceeds their loss windows. */
function share(
  lost: number,
  failovers: ReadonlyArray<Term>,
  windows: ReadonlyMap<number, { readonly window: number; lost: number }>,
): number {
  let left = lost
  for (const { epoch } of failovers) {
    const window = windows.get(epoch)
    if (window === undefined) continue
    const here = Math.min(left, window.window - window.lost)
    window.lost += here
    left -= here
  }
  return left
}
