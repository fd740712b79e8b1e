import { setTimeout as sleep } from "node:timers/promises"
import { LogUnavailable } from "@lockstep/nats"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { printStderr } from "../subcommand.ts"
import type { GroupUpgrade } from "./plan.ts"

const POLL_INTERVAL_MS = 200
/** Time after which `waitFor` prints what it is still waiting for. */
const WAIT_NOTICE_AFTER_MS = 3000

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
  async waitFor(
    obstaclesIn: (all: ReadonlyArray<SurveyedGroup>) => ReadonlyArray<string>,
    timeoutMs = this.#timeoutMs,
  ): Promise<string | undefined> {
    const startMs = performance.now()
    for (let hasPrinted = false; ; await sleep(POLL_INTERVAL_MS)) {
      const all = await this.survey().catch((cause: unknown) => {
        if (cause instanceof LogUnavailable) return cause
        throw cause
      })
      if (this.signal.aborted) throw new Error("the command was interrupted")
      const obstacles = [...new Set(all instanceof LogUnavailable ? [all.detail] : obstaclesIn(all))]
      if (obstacles.length === 0) return undefined
      const waitedMs = performance.now() - startMs
      if (waitedMs >= timeoutMs) return obstacles.join("; ")
      if (hasPrinted || waitedMs < WAIT_NOTICE_AFTER_MS) continue
      printStderr(`Waiting: ${obstacles.join("; ")}`)
      hasPrinted = true
    }
  }
}
