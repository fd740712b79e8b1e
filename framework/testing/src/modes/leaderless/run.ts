import { define, type Execution } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import type { ReplicaProtocol } from "@lockstep/replication"
import { actorId } from "@lockstep/replication/leaderless"
import type { CallerOptions } from "../../cluster/caller.ts"
import { SimulatedExecutor } from "../../cluster/executor.ts"
import type { Fault } from "../../faults/faults.ts"
import { Invariants } from "../../checkers/invariants.ts"
import type { Happen, ModeRun } from "../../simulator/mode.ts"
import { Sites } from "../../crdt/sites.ts"
import { Random } from "../../simulator/random.ts"
import type { Attendant } from "../../cluster/surroundings.ts"
import type { World } from "../../simulator/world.ts"
import { Attempts } from "./attempts.ts"
import { AvailabilityChecker } from "./availability.ts"
import { Chronicle } from "./chronicle.ts"
import { cutLinks } from "./links.ts"
import { Losses } from "./losses.ts"
import { Operator } from "./operator.ts"
import { type LeaderlessScenario, promisesOf } from "./scenario.ts"

/** Time until a silent replica counts as gone: one minute on the slowest clock. */
const GONE_MS = 75_000
/** Possible maximum offsets of a clock fault: 15 seconds or one day. */
const CLOCK_ERRORS_MS = [15_000, 86_400_000]

/**
 * The leaderless part of one simulated run. Injects faults into any number of replicas while the roster
 * changes, and records all executions and disk losses for the checkers.
 */
export class LeaderlessRun implements ModeRun {
  readonly world: World<LeaderlessScenario>
  readonly operator: Operator
  readonly chronicle = new Chronicle()
  readonly losses: Losses
  readonly availability: AvailabilityChecker
  readonly invariants = new Invariants()
  readonly logSkewMs = 0
  /** No quiet period is needed, because the checker itself waits for convergence. */
  readonly quietMs = 0
  readonly attempts: Attempts
  readonly #sites: Sites

  constructor(world: World<LeaderlessScenario>) {
    this.world = world
    this.operator = new Operator(world)
    this.attempts = new Attempts(world)
    const { type } = define(world.workload.actorClass)
    const ownersOf = (key: string): ReadonlyArray<string> =>
      this.operator.ring.routeOf(actorId(type, key)).owners
    this.losses = new Losses(world, this.chronicle, ownersOf)
    this.availability = new AvailabilityChecker(world, { ownersOf, epoch: () => this.operator.roster.epoch })
    this.#sites = new Sites(world, CLOCK_ERRORS_MS)
  }

  /**
   * Extra time for callers if a replica was retired, because its peers wait for it until it counts as gone.
   */
  get graceMs(): number {
    return this.world.replicas.some(({ isRetired }) => isRetired) ? GONE_MS : 0
  }

  schedule(): void {
    this.availability.start()
  }

  drawClockRate(random: Random): number {
    return this.#sites.drawClockRate(random)
  }

  habits(client: number, caller: number): Pick<CallerOptions, "isHopeless" | "isLong" | "reads"> {
    const { seed, setting } = this.world.scenario
    const random = new Random(`habits ${seed}/${client}.${caller}`)
    return {
      reads: promisesOf(setting).isOrdered && random.chance(0.7) ? "linearizable" : "eventual",
      isLong: setting.lingering > 0 && random.chance(0.3),
      isHopeless: (record) => this.attempts.undecided(record) === "hopeless",
    }
  }

  attend(replica: ReplicaId, index: number): Attendant {
    const { scenario, schedule, disks, mode } = this.world
    const definitions = this.invariants.watching(this.world.workload)
    const running = new Map<number, Execution>()
    const executor = new SimulatedExecutor({
      schedule,
      replica,
      random: new Random(`coordinator ${scenario.seed}/${index}`),
      timeRate: scenario.timeRate ?? 1,
      lingering: scenario.setting.lingering,
      state: mode.state,
    })
    return {
      begin: () => {
        executor.begin(definitions)
        this.attempts.begins(replica, executor.incarnation)
        const disk = disks[index]
        // the leaderless documentation requires starting a disk that has gone back in time as lost
        if (this.losses.begins(index) && disk !== undefined) disk.state = "lost"
        const journal = disk?.journal.records() ?? []
        return {
          definitions,
          incarnation: executor.incarnation,
          journal,
          roster: this.operator.copy,
          ...(disk?.state === "lost" && { disk: "lost" }),
        }
      },
      step: (protocol, input, now) => {
        const execution = input._tag === "Executed" ? running.get(input.executed.token) : undefined
        const stepped = execution === undefined ? protocol : this.#chronicled(protocol, execution)
        return stepped.step(input, { ...now, wallMs: this.#sites.wallMs(index) })
      },
      says: (output) => {
        if (output._tag === "Recovered") this.losses.recovered(index)
        if (output._tag === "Send" && Buffer.from(output.bytes).includes("too much"))
          this.world.count("buffer full")
      },
      execute: (execution, done) => {
        running.set(execution.token, execution)
        const { nowMs } = schedule
        executor.run(execution, (executed) => {
          this.availability.executed(nowMs)
          done(executed)
        })
      },
    }
  }

  strike(fault: Fault, happen: Happen): void {
    this.availability.struck(fault)
    if (fault.kind === "links" || fault.kind === "client-links")
      return happen(fault, (end) => end(cutLinks(this.world, fault)))
    if (fault.kind === "disk-lost" || fault.kind === "disk-rotten") this.losses.robs(fault.target)
    this.#sites.strike(fault, happen)
  }

  /** Called just before an old backup of the disk is restored. Records the loss and always allows it. */
  admits(_: string, replica: number): boolean {
    this.losses.robs(replica)
    return true
  }

  asks(replica: ReplicaId, bytes: Uint8Array): void {
    this.attempts.asks(replica, bytes)
  }

  heal(): void {
    this.#sites.heal()
  }

  /** Wraps the protocol so that an `Executed` input is recorded before the protocol handles it. */
  #chronicled(protocol: ReplicaProtocol, execution: Execution): ReplicaProtocol {
    return {
      get status() {
        return protocol.status
      },
      step: (input, now) => {
        if (input._tag === "Executed")
          this.chronicle.add(execution, input.executed, {
            wallMs: now?.wallMs ?? 0,
            isAfterLoss: this.losses.forfeited.size > 0,
          })
        return protocol.step(input, now)
      },
    }
  }
}
