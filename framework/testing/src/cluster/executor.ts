import {
  type ActorDefinition,
  type CrdtAdapter,
  type ExecutionResult,
  type ExecutionRequest,
  Executor,
} from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

/** Mean duration of a slow execution. */
const SLOW_EXECUTION_MEAN_MS = 800

interface SimulatedExecutorOptions {
  readonly schedule: EventSchedule
  readonly replica: ReplicaId
  readonly random: Random
  /**
   * Speed of the clock that commands read (`context.now`), relative to simulated time. For example, 2 makes
   * that clock run twice as fast.
   */
  readonly timeRate: number
  /** Replaces the clock that commands read, which otherwise has a new skew in each incarnation. */
  readonly clock?: (() => number) | undefined
  /** Fraction of executions that are slow. */
  readonly lingering: number
  readonly onSlowExecution?: (delayMs: number) => void
  /**
   * The adapter through which the executor handles actor state as CRDTs. Set only in the replication modes
   * that use CRDTs.
   */
  readonly state?: CrdtAdapter | undefined
}

/**
 * Executes commands for a simulated replica, in modes where one replica executes and the others receive the
 * result.
 */
export class SimulatedExecutor {
  /**
   * Random id of the replica's current process lifetime (incarnation). The id changes each time the replica
   * starts.
   */
  incarnation = ""
  readonly #options: SimulatedExecutorOptions
  #executor: Executor | undefined

  constructor(options: SimulatedExecutorOptions) {
    this.#options = options
  }

  /**
   * Creates a new command executor, and a new random id for this lifetime of the replica's process. Call this
   * each time the replica starts.
   */
  startIncarnation(definitions: ReadonlyMap<string, ActorDefinition>): void {
    const { random, schedule, timeRate, state } = this.#options
    this.incarnation = `${random.bits().toString(36)}${random.bits().toString(36)}`
    // each replica and incarnation gets its own clock skew and random numbers
    const world = new Random(this.incarnation)
    const skewMs = world.integer(0, 1_000_000)
    this.#executor = new Executor({
      definitions,
      callers: "unrestricted",
      clock: this.#options.clock ?? (() => skewMs + Math.floor(schedule.nowMs * timeRate)),
      random: () => world.real(),
      uuid: () => `${world.bits().toString(16)}-${world.bits().toString(16)}`,
      onUncaught: () => undefined, // errors thrown by a workload are recorded as outcomes
      ...(state && { state }),
    })
  }

  /** Executes the commands, and calls `done` after a random simulated duration. */
  run(execution: ExecutionRequest, done: (executed: ExecutionResult) => void): void {
    const { schedule, random, replica, lingering } = this.#options
    this.#executor?.run(execution, (executed) => {
      const isSlow = random.chance(lingering)
      const delayMs = random.exponential(isSlow ? SLOW_EXECUTION_MEAN_MS : 0.3)
      if (isSlow) this.#options.onSlowExecution?.(delayMs)
      schedule.after(delayMs, `${replica} has executed`, () => done(executed))
    })
  }
}
