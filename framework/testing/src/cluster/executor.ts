import {
  type ActorDefinition,
  type ConvergingState,
  type Executed,
  type Execution,
  Executor,
} from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import { Random } from "../simulator/random.ts"
import type { Schedule } from "../simulator/schedule.ts"

/** How long an execution takes that takes long, milliseconds, on average. */
const LINGERING_MS = 800

export interface ExecutorOptions {
  readonly schedule: Schedule
  readonly replica: ReplicaId
  readonly random: Random
  /** How much quicker time passes for commands. */
  readonly timeRate: number
  /** The share of executions that take long. */
  readonly lingering: number
  readonly onLinger?: (delayMs: number) => void
  /** How actors are kept, where the mode has a way of its own. */
  readonly state?: ConvergingState | undefined
}

/** Executes commands for a replica, where the others are given what they came to. */
export class SimulatedExecutor {
  /** Of the life that the replica is in. */
  incarnation = ""
  readonly #options: ExecutorOptions
  #executor: Executor | undefined

  constructor(options: ExecutorOptions) {
    this.#options = options
  }

  /** Another life begins. */
  begin(definitions: ReadonlyMap<string, ActorDefinition>): void {
    const { random, schedule, timeRate, state } = this.#options
    this.incarnation = `${random.bits().toString(36)}${random.bits().toString(36)}`
    // no two replicas, and no two attempts, see the same world
    const world = new Random(this.incarnation)
    const skewMs = world.integer(0, 1_000_000)
    this.#executor = new Executor({
      definitions,
      callers: "unrestricted",
      clock: () => skewMs + Math.floor(schedule.nowMs * timeRate),
      random: () => world.real(),
      uuid: () => `${world.bits().toString(16)}-${world.bits().toString(16)}`,
      onUncaught: () => undefined, // what a workload throws is among its outcomes
      ...(state && { state }),
    })
  }

  /** `done` is told after a while. */
  run(execution: Execution, done: (executed: Executed) => void): void {
    const { schedule, random, replica, lingering } = this.#options
    this.#executor?.run(execution, (executed) => {
      const lingers = random.chance(lingering)
      const delayMs = random.exponential(lingers ? LINGERING_MS : 0.3)
      if (lingers) this.#options.onLinger?.(delayMs)
      schedule.after(delayMs, `${replica} has executed`, () => done(executed))
    })
  }
}
