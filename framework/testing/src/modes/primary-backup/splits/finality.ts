import type { ReplicaId } from "@lockstep/core"
import type { SplitView } from "@lockstep/replication"

/** Checks that no primary of a partition starts without a step of a split that anyone could have acted on. */
export class FinalityChecker {
  readonly violations: Array<string> = []
  #reached = 0
  /** The number of partitions after the last division that was final. */
  #partitions = 0

  /** A backup acts on all of its state. A primary acts on what it reports, and on a division that is final. */
  observe(view: SplitView, { isPrimary }: { readonly isPrimary: boolean }): void {
    if (!isPrimary || view.isCommitted) this.#reached = Math.max(this.#reached, progressOf(view))
    if (view.finalUpTo > 0) this.#partitions = Math.max(this.#partitions, view.partitions)
  }

  onElected(replica: ReplicaId, view: SplitView): void {
    if (progressOf(view) < this.#reached)
      this.violations.push(`${replica} is elected at step ${progressOf(view)}, after step ${this.#reached}`)
    else if (view.partitions < this.#partitions)
      this.violations.push(`${replica} is elected without the division into ${this.#partitions} partitions`)
  }
}

const [DRAINED, DIVIDED, OPEN, ATTEMPT] = [1, 2, 999, 1000]

/** Returns a number that every step of a split raises. */
function progressOf(view: SplitView): number {
  const { phase } = view.state
  if (phase._tag === "Held") return attemptsOf(view) + (view.isDrained ? DRAINED : 0)
  return attemptsOf(view) + (phase._tag === "Open" ? OPEN : DIVIDED + phase.prunedSteps)
}

function attemptsOf({ state }: SplitView): number {
  return state.attempts.reduce((sum, [, number]) => sum + ATTEMPT * number, 0)
}
