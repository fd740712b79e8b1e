import { describe, type Episode, kindOf } from "./nemesis.ts"
import type { Site } from "./site.ts"
import { strike } from "./strike.ts"
import type { Workload } from "./workload.ts"

export interface FaultFigures {
  readonly times: number
  /**
   * The longest time without any result, from the fault until recovery. Counts only faults that occurred
   * alone.
   */
  readonly longestGapMs: number
}

/** Runs episodes of faults in sequence, and records their effect on callers. */
export class Episodes {
  readonly faults = new Map<string, FaultFigures>()
  /** The number of calls that succeeded during faults, by client. */
  readonly answered = new Map<string, number>()
  /** Descriptions of failed recoveries. */
  readonly broken: Array<string> = []
  count = 0
  readonly #site: Site
  readonly #workload: Workload
  readonly #report: (line: string) => void

  constructor(site: Site, workload: Workload, report: (line: string) => void) {
    this.#site = site
    this.#workload = workload
    this.#report = report
  }

  /** Runs an episode. Resolves when everything has recovered, or recovery has failed. */
  async add(episode: Episode): Promise<void> {
    const workload = this.#workload
    const before = {
      atMs: performance.now(),
      answers: workload.answeredAtMs.length,
      byClient: workload.byClient,
    }
    const text = episode.map(describe).join(" + ")
    this.#report(text)
    await strike(this.#site, episode).catch((cause: unknown) =>
      this.broken.push(`after ${text}: ${String(cause)}`),
    )
    const nowMs = performance.now()
    const answers = workload.answeredAtMs.length - before.answers
    const longestGapMs = workload.longestGapMs(before.atMs, nowMs)
    const lasted = `recovered after ${seconds(nowMs - before.atMs)}`
    this.#report(`  ${lasted}, ${answers} calls answered, longest gap ${seconds(longestGapMs)}`)
    this.count++
    for (const [client, answered] of workload.byClient)
      this.answered.set(
        client,
        (this.answered.get(client) ?? 0) + answered - (before.byClient.get(client) ?? 0),
      )
    // A gap can be attributed to a kind of fault only if that fault occurred alone.
    if (episode.length > 1) this.#note("two or more at once", longestGapMs)
    for (const fault of episode) this.#note(kindOf(fault), episode.length > 1 ? 0 : longestGapMs)
  }

  #note(kind: string, gapMs: number): void {
    const { times, longestGapMs } = this.faults.get(kind) ?? { times: 0, longestGapMs: 0 }
    this.faults.set(kind, { times: times + 1, longestGapMs: Math.max(longestGapMs, gapMs) })
  }
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`
}
