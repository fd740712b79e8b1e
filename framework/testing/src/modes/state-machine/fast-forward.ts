import { encodeMessagingEntry, type MessagingView, type Run } from "@lockstep/replication"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { World } from "../../simulator/world.ts"

interface ObservedRun {
  readonly world: World
  readonly correctReplicas: ReadonlyArray<SimulatedReplica>
}

const INTERVAL_MS = 50

/** Bounds the jumps after the callers have stopped, because a workflow may never end. */
const FINAL_JUMPS_MAX = 200
const FINAL_PHASE_MS_MAX = 120_000

/**
 * Advances the log's clock in jumps, so that long waits of workflows end within a short run. The clock runs at its
 * normal speed during an attempt of an effect, which would otherwise time out at once.
 */
export class FastForward {
  readonly #run: ObservedRun
  readonly #spanMs: number
  #jumpedMs = 0

  constructor(run: ObservedRun, spanMs: number) {
    this.#run = run
    this.#spanMs = spanMs
  }

  /** Spreads the span over the phase with faults. */
  start(): void {
    const { schedule, scenario } = this.#run.world
    schedule.after(INTERVAL_MS, "time passes", () => {
      if (schedule.nowMs >= scenario.durationMs) return
      const behindMs = (this.#spanMs / scenario.durationMs - 1) * schedule.nowMs - this.#jumpedMs
      if (behindMs > 0 && this.#idleView() !== undefined) this.#jump(behindMs)
      this.start()
    })
  }

  /** Jumps from one due time to the next, until no run waits for a time. */
  finish(): void {
    const { schedule, log, operator } = this.#run.world
    const untilMs = schedule.nowMs + FINAL_PHASE_MS_MAX
    for (let jumps = 0; jumps < FINAL_JUMPS_MAX && schedule.nowMs < untilMs;) {
      const outbox = this.#idleView()?.outbox
      if (outbox !== undefined) {
        const { runs } = outbox
        if (![...runs.unordered()].some(isWaiting)) return
        this.#jump(Math.max(0, (runs.dueMs ?? 0) + 1 - log.nowMs))
        const [voter = ""] = operator.stated.voters
        log.append(voter, `replica.${voter}`, encodeMessagingEntry({ _tag: "Tick" }))
        jumps++
      }
      schedule.run(schedule.nowMs + INTERVAL_MS)
    }
  }

  #jump(ms: number): void {
    this.#jumpedMs += ms
    this.#run.world.log.jump(ms)
  }

  /** Returns the outbox at the end of the log, unless that is unknown or an attempt is running. */
  #idleView(): MessagingView | undefined {
    const { length } = this.#run.world.log.entries()
    const statuses = this.#run.correctReplicas.map(({ protocol }) => protocol?.status)
    const view = statuses.find((status) => status?.applied === length)?.messaging?.()
    for (const { effects } of view?.outbox.runs.unordered() ?? [])
      if (effects.some(({ phase }) => phase !== "backoff")) return undefined
    return view
  }
}

function isWaiting({ state, dueMs }: Run): boolean {
  return (state === "running" || state === "compensating") && dueMs !== undefined
}
