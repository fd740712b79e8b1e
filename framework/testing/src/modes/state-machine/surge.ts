import { invariant, SURGE_REPLICA } from "@lockstep/core"
import { stopGracefully } from "../../cluster/graceful-stop.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import { Random } from "../../scheduler/random.ts"
import type { World } from "../../simulator/world.ts"
import type { StateMachineScenario, SurgePlan } from "./scenario.ts"

const POLL_INTERVAL_MS = 50
/** Number of polls after which the operator repeats a roster change that the log does not show. */
const POLLS_PER_PROPOSAL = 20
/** A time that no run reaches. */
const NEVER_MS = 1e9

/** Randomly adds the temporary voter of `lockstep upgrade` to a scenario's rolling restart. */
export function maybeAddSurgeVoter(world: StateMachineScenario): StateMachineScenario {
  // a separate generator, so that the rest of the scenario stays the same
  const random = new Random(`surge ${world.seed}`)
  const { rollout, faultModel } = world
  if (rollout === undefined || faultModel !== "byzantine" || !random.chance(0.5)) return world
  const mayLose = rollout.restarts.every(({ isLost }) => !isLost) && random.chance(0.5)
  const loss = {
    restart: random.integer(0, rollout.restarts.length - 1),
    afterMs: random.exponential(500),
    recovery: random.pick(["repeat", "remove"] as const),
  }
  return withSurgeVoter(world, { copiedAfterMs: random.pick([0, 50, 400]), loss: mayLose ? loss : undefined })
}

/** Adds a temporary voter to the scenario's rolling restart. The voter is the scenario's only spare replica. */
export function withSurgeVoter(world: StateMachineScenario, surge: SurgePlan): StateMachineScenario {
  const rollout = world.rollout && { ...world.rollout, surge }
  return { ...world, spares: 1, spareName: SURGE_REPLICA, sparesFromMs: NEVER_MS, rollout }
}

/** Simulates the extra voter that `lockstep upgrade` runs on the operator's machine, and that machine's loss. */
export class SimulatedSurgeVoter {
  readonly #world: World
  readonly #plan: SurgePlan
  /** Number of the build that the voter runs at its next start. */
  build = 0
  #isLost = false

  constructor(world: World, plan: SurgePlan) {
    this.#world = world
    this.#plan = plan
  }

  /** The voter's index among the world's replicas. */
  get index(): number {
    return this.#world.genesis.voters.length
  }

  /** Calls `proceed` once the restart with this index may begin, to the build with this number. */
  prepare(restart: number, build: number, proceed: () => void): void {
    const { loss } = this.#plan
    if (this.#isLost && loss?.recovery === "remove") return this.remove(proceed)
    const replica = this.#replica
    if (this.build !== build || this.#hasFailed) {
      this.#discard()
      this.build = build
      replica.start()
    }
    const isReadyAs = (role: string | undefined): boolean => {
      const status = replica.protocol?.status
      return status?.caughtUp === true && (role === undefined || status.role === role)
    }
    const begin = (): void => {
      if (loss?.restart === restart)
        this.#world.schedule.after(loss.afterMs, "the operator's machine is lost", () => this.#lose())
      proceed()
    }
    // After a loss at this step, the operator begins the step again.
    const whenReady = (role: string | undefined, next: () => void): void =>
      this.#poll(
        () => this.#hasFailed || isReadyAs(role),
        () => (this.#hasFailed ? this.prepare(restart, build, proceed) : next()),
      )
    whenReady(undefined, () => this.#changeRoster("add", () => whenReady("voter", begin)))
  }

  /** Stops the voter, deletes its disk, removes it from the roster and calls `proceed`. */
  remove(proceed: () => void): void {
    const onStopped = (): void => {
      this.#discard()
      this.#changeRoster("remove", proceed)
    }
    stopGracefully(this.#replica, { schedule: this.#world.schedule, killAfterMs: NEVER_MS, onStopped })
  }

  #changeRoster(change: "add" | "remove", proceed: () => void): void {
    const { operator, genesis } = this.#world
    const voters = change === "add" ? [...genesis.voters, SURGE_REPLICA] : genesis.voters
    let polls = 0
    this.#poll(() => {
      if (operator.stated.voters.length === voters.length)
        return operator.copy.epoch === operator.stated.epoch
      if (polls++ % POLLS_PER_PROPOSAL === 0) operator.proposeVoters(voters, this.#plan.copiedAfterMs)
      return false
    }, proceed)
  }

  #lose(): void {
    this.#world.count("rollout: surge voter lost")
    this.#isLost = true
    this.#discard()
  }

  #discard(): void {
    this.#replica.crash()
    this.#world.disks[this.index]?.wipe()
  }

  #poll(isDone: () => boolean, proceed: () => void): void {
    if (isDone()) return proceed()
    this.#world.schedule.after(POLL_INTERVAL_MS, "the operator looks", () => this.#poll(isDone, proceed))
  }

  /** The operator's command restarts a voter that its watchdog has ended. */
  get #hasFailed(): boolean {
    return !this.#replica.isUp && this.#world.disks[this.index]?.stuck.length === 0
  }

  get #replica(): SimulatedReplica {
    const replica = this.#world.replicas[this.index]
    invariant(replica?.replica === SURGE_REPLICA, "the surge voter must be the scenario's first spare")
    return replica
  }
}
