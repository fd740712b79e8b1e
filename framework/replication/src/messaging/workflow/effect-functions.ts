import type { RecordedStep } from "@lockstep/actor"
import type { Run } from "../../outbox/runs.ts"
import { replayRun, type WorkflowCode } from "./replay.ts"

/** An effect's function, which keeps a whole replay of its run in memory. */
export interface EffectFunction {
  readonly spec: RecordedStep["spec"] & { readonly kind: "effect" }
  /** Call this once, when the attempt has ended. */
  release(): void
}

interface Replay {
  /** The open steps whose functions no attempt has taken. */
  readonly untaken: Map<number, RecordedStep>
  readonly stepCount: number
  users: number
}

/** The replays that the attempts of one run keep in memory may have this many steps together. */
const HELD_STEPS_MAX = 100_000

/**
 * Supplies the functions of one run's effects. They come from replays of their own, so that they cannot change the
 * variables of the replicated run. Effects that are open together share a replay, and a repetition gets a new one.
 */
export class EffectFunctions {
  readonly #code: WorkflowCode
  #latest: Replay | undefined
  #heldSteps = 0

  constructor(code: WorkflowCode) {
    this.#code = code
  }

  /** Returns `"busy"` if another function must be released first, and `"missing"` if the code has no such effect. */
  take(run: Run, step: number): EffectFunction | "busy" | "missing" {
    if (this.#latest?.untaken.has(step) !== true) {
      if (this.#heldSteps >= HELD_STEPS_MAX) return "busy"
      this.#latest = this.#replay(run)
    }
    const replay = this.#latest
    const spec = replay?.untaken.get(step)?.spec
    if (replay === undefined || spec?.kind !== "effect") return "missing"
    replay.untaken.delete(step)
    if (replay.users++ === 0) this.#heldSteps += replay.stepCount
    const release = (): void => {
      if (--replay.users === 0) this.#heldSteps -= replay.stepCount
    }
    return { spec, release }
  }

  #replay(run: Run): Replay | undefined {
    const live = replayRun(run, this.#code)
    if (typeof live === "string") return undefined
    const untaken = new Map(live.execution.open)
    return { untaken, stepCount: [...untaken.keys()].at(-1) ?? 0, users: 0 }
  }
}
