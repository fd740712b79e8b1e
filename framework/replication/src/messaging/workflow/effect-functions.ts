import type { ValueForm } from "@lockstep/core"
import type { RecordedStep } from "@lockstep/actor"
import type { Run } from "../../outbox/runs.ts"
import { continueReplay, type LiveRun, replayRun, type WorkflowCode } from "./replay.ts"

/** An effect's function, which keeps a whole replay of its run in memory. */
export interface EffectFunction {
  readonly spec: RecordedStep["spec"] & { readonly kind: "effect" }
  /** The effect's id. It fits other systems' idempotency keys, and does not contain the actor's key. */
  readonly id: string
  /** The form in which the run reads the outcome. */
  readonly form: ValueForm
  /** Notes that the function has returned its result, and so no longer uses the run's variables. */
  finish(): void
  /** Call this once, when the attempt has ended. */
  release(): void
}

interface Replay {
  readonly token: string
  readonly live: LiveRun
  /** The history that the generator has received. */
  readonly history: string
  /** The open steps whose functions no attempt has taken. */
  readonly untaken: Map<number, RecordedStep>
  readonly stepCount: number
  users: number
  /** The functions that were taken, and have not finished. One that has timed out may still be running. */
  unfinished: number
}

/** The replays that the attempts of one run keep in memory may have this many steps together. */
const HELD_STEPS_MAX = 100_000

/** A replay of fewer steps is cheap to repeat, and is not kept. */
const IDLE_STEPS_MIN = 8
/** The histories of a partition's idle replays may have this size together. */
const IDLE_BYTES_MAX = 32 * 1024 * 1024
const REPLAY_OVERHEAD_BYTES = 8192

/**
 * Supplies the functions of one run's effects. They come from replays of their own, so that they cannot change the
 * variables of the replicated run. Effects that are open together share a replay, and a repetition gets a new one.
 * Once its effects have finished, a replay goes on to later ones, so a long run is not replayed for each.
 */
export class EffectFunctions {
  readonly #code: WorkflowCode
  readonly #idle: IdleReplays
  #latest: Replay | undefined
  #heldSteps = 0

  constructor(code: WorkflowCode, idle: IdleReplays) {
    this.#idle = idle
    this.#code = code
  }

  /** Returns `"busy"` if another function must be released first, and `"missing"` if the code has no such effect. */
  take(run: Run, step: number): EffectFunction | "busy" | "missing" {
    if (this.#latest?.untaken.has(step) !== true) {
      if (this.#heldSteps >= HELD_STEPS_MAX) return "busy"
      this.retire()
      this.#latest = this.#replay(run)
    }
    const replay = this.#latest
    const { spec, label } = replay?.untaken.get(step) ?? {}
    if (replay === undefined || spec?.kind !== "effect") return "missing"
    replay.untaken.delete(step)
    if (replay.users++ === 0) this.#heldSteps += replay.stepCount
    replay.unfinished++
    const release = (): void => {
      if (--replay.users === 0) this.#heldSteps -= replay.stepCount
      if (replay !== this.#latest) this.#idle.offer(replay)
    }
    const { form } = replay.live.member
    return {
      spec,
      form,
      id: `${run.token}-${label ?? step}`,
      release,
      finish: () => void replay.unfinished--,
    }
  }

  /** Takes no further functions from the latest replay, so that it can go on. */
  retire(): void {
    if (this.#latest !== undefined) this.#idle.offer(this.#latest)
    this.#latest = undefined
  }

  #replay(run: Run): Replay | undefined {
    const { token, history } = run
    const idle = this.#idle.take(token)
    const offset = idle?.history.length ?? 0
    // The rescue of a run rewrites its history, and an effect that changes a variable may mislead the generator.
    const isContinued = idle?.history === history.slice(0, offset) && continueReplay(idle.live, run, offset)
    const live = isContinued ? idle.live : replayRun(run, this.#code)
    if (typeof live === "string") return undefined
    const untaken = new Map(live.execution.open)
    return {
      token,
      live,
      history,
      untaken,
      stepCount: [...untaken.keys()].at(-1) ?? 0,
      users: 0,
      unfinished: 0,
    }
  }
}

/** The replays that no effect uses, for all runs of a partition. Beyond the limit, the least recently used are dropped. */
export class IdleReplays {
  readonly #byToken = new Map<string, Array<Replay>>()
  #bytes = 0

  offer(replay: Replay): void {
    const { token, users, unfinished, stepCount } = replay
    if (users + unfinished > 0 || stepCount < IDLE_STEPS_MIN) return
    const others = this.#byToken.get(token) ?? []
    this.#byToken.delete(token)
    this.#byToken.set(token, [...others, replay])
    this.#bytes += sizeOf(replay)
    while (this.#bytes > IDLE_BYTES_MAX) this.take(this.#byToken.keys().next().value ?? token)
  }

  take(token: string): Replay | undefined {
    const replays = this.#byToken.get(token)
    const replay = replays?.pop()
    if (replays?.length === 0) this.#byToken.delete(token)
    if (replay !== undefined) this.#bytes -= sizeOf(replay)
    return replay
  }
}

function sizeOf({ history }: Replay): number {
  return REPLAY_OVERHEAD_BYTES + history.length
}
