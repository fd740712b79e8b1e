import type { Entry, Roster } from "@lockstep/core"
import { type Execution, ExecutionGate, ReadAhead, STATE_MACHINE_ENTRIES } from "@lockstep/replication"

/** An execution that the log skips, and the position of the entry that decides this. */
export interface Verdict {
  readonly execution: Execution
  readonly at: number
}

/**
 * Returns the verdicts of a whole log. It uses the production tally: a verdict that should not have been reached shows
 * as an answered call that the reference executor refuses.
 */
export function verdictsIn(
  entries: ReadonlyArray<Entry>,
  start: { readonly roster: Roster; readonly quorum: number },
): ReadonlyArray<Verdict> {
  const ahead = new ReadAhead({ ...start, seq: (entries[0]?.seq ?? 1) - 1, verdicts: undefined })
  const verdicts: Array<Verdict> = []
  for (const entry of entries) {
    ahead.read([entry])
    const execution = ahead.skipped[verdicts.length]
    if (execution !== undefined) verdicts.push({ execution, at: entry.seq })
  }
  return verdicts
}

/** Tells the reference executor, which knows all verdicts in advance, which executions are refused. */
export class ReferenceVerdicts {
  readonly gate = new ExecutionGate()
  readonly #verdicts: ReadonlyArray<Verdict>
  readonly #newBuildsAt: ReadonlyArray<number>

  constructor(verdicts: ReadonlyArray<Verdict>, newBuildsAt: ReadonlyArray<number>) {
    this.#verdicts = verdicts
    this.#newBuildsAt = newBuildsAt
    this.gate.expect(verdicts.map(({ execution }) => execution))
  }

  beginEntry(entry: Entry, timeNs: bigint): void {
    const { seq, source } = entry
    const isLift = source === "operator" && STATE_MACHINE_ENTRIES.read(entry)?._tag === "Lift"
    if (isLift || this.#newBuildsAt.includes(seq)) this.gate.lift(timeNs)
    this.gate.beginEntry({ seq, timeNs }, undefined)
    for (const { execution, at } of this.#verdicts) if (at === seq) this.gate.settle(execution)
  }
}
