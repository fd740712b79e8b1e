import { LogUnavailable } from "@lockstep/nats"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { waitUntilClear } from "../deployment/deployment.ts"
import type { GroupUpgrade } from "./plan.ts"

export interface SurveyedGroup {
  readonly group: GroupUpgrade
  readonly survey: GroupStatusSnapshot
}

/** Surveys all groups of an upgrade together, because one restart affects them all. */
export class GroupWatch {
  /** Aborted when the operator interrupts the upgrade. */
  readonly signal: AbortSignal
  readonly #groups: ReadonlyArray<GroupUpgrade>
  readonly #timeoutMs: number

  constructor(groups: ReadonlyArray<GroupUpgrade>, timeoutMs: number, signal: AbortSignal) {
    this.#groups = groups
    this.#timeoutMs = timeoutMs
    this.signal = signal
  }

  survey(): Promise<ReadonlyArray<SurveyedGroup>> {
    return Promise.all(
      this.#groups.map(async (group) => ({ group, survey: await group.deployment.survey() })),
    )
  }

  /**
   * Polls the groups until `obstaclesIn` returns an empty list. Returns undefined on success, or the remaining
   * obstacles on timeout. Rejects once `signal` is aborted.
   */
  waitFor(
    obstaclesIn: (all: ReadonlyArray<SurveyedGroup>) => ReadonlyArray<string>,
    timeoutMs = this.#timeoutMs,
  ): Promise<string | undefined> {
    return waitUntilClear(async () => {
      const all = await this.survey().catch((cause: unknown) => {
        if (cause instanceof LogUnavailable) return cause
        throw cause
      })
      if (this.signal.aborted) throw new Error("the command was interrupted")
      return all instanceof LogUnavailable ? [all.detail] : [...new Set(obstaclesIn(all))]
    }, timeoutMs)
  }
}
