import type { ReplicaId } from "@lockstep/core"
import type { CallerOptions } from "../caller.ts"
import { SimulatedExecutor } from "../executor.ts"
import { type Fault, ROBS } from "../faults.ts"
import { Invariants } from "../invariants.ts"
import type { Happen, ModeRun } from "../mode.ts"
import { Random } from "../random.ts"
import type { Attendant } from "../surroundings.ts"
import { lingeringBuild } from "../workload.ts"
import type { World } from "../world.ts"
import { Archive } from "./archive.ts"
import { Calm } from "./calm.ts"
import type { MultiMasterScenario } from "./scenario.ts"

/** When worlds begin, by a clock that is right. */
const SINCE_1970_MS = 1_000_000_000_000

/** What is written by a clock that is so far ahead is taken by the others before the world ends. */
const CLOCK_ERROR_MS_MAX = 15_000

const STOPPED_MS_MAX = 5000

/** Every replica takes writes, whatever becomes of the others: somebody reads all journals, and knows what was done and where it is. */
export class MultiMasterRun implements ModeRun {
  readonly world: World<MultiMasterScenario>
  readonly archive: Archive
  /** No leader of a log matters here. */
  readonly logSkewMs = 0
  readonly calm: Calm
  readonly invariants = new Invariants()
  /** What actors were when their replicas woke them last, by replica and key. */
  readonly rows: ReadonlyArray<Map<string, Uint8Array | undefined>>
  /** Of clocks that are wrong, by replica. */
  readonly #clockErrorsMs = new Map<number, number>()

  constructor(world: World<MultiMasterScenario>) {
    this.world = world
    this.archive = new Archive(world.scenario.setting.replicas)
    this.calm = new Calm(world)
    this.rows = Array.from({ length: world.scenario.setting.replicas }, () => new Map())
  }

  drawClockRate(random: Random): number {
    return random.pick([0.8, 1, 1, 1.25])
  }

  habits(): Pick<CallerOptions, "reads"> {
    return { reads: "eventual" }
  }

  attend(replica: ReplicaId, index: number): Attendant {
    const { archive } = this
    const { scenario, schedule, workload, disks, mode } = this.world
    const { lingering, conflicts } = scenario.setting
    // any two are right enough for each other, as a rule
    const skewMs = new Random(`clock ${scenario.seed}/${index}`).real() * conflicts.clockErrorMs
    const classes = this.invariants.watching(workload)
    const definitions = lingering > 0 ? lingeringBuild(classes) : classes
    const executor = new SimulatedExecutor({
      schedule,
      replica,
      random: new Random(`once ${scenario.seed}/${index}`),
      timeRate: scenario.timeRate ?? 1,
      lingering,
      state: mode.state,
    })
    return {
      begin: () => {
        const journal = disks[index]?.journal.records() ?? []
        executor.begin(definitions)
        archive.begins(index, journal)
        return { definitions, incarnation: executor.incarnation, journal }
      },
      step: (protocol, input, { monotonicMs }) => {
        archive.hears(index, input)
        const errorMs = skewMs + (this.#clockErrorsMs.get(index) ?? 0)
        return protocol.step(input, { monotonicMs, wallMs: SINCE_1970_MS + schedule.nowMs + errorMs })
      },
      says: (output) => archive.says(index, output),
      execute: (execution, done) => {
        for (const { key, row } of execution.actors) this.rows[index]?.set(key, row)
        executor.run(execution, done)
      },
    }
  }

  strike(fault: Fault, happen: Happen): void {
    this.#strike(fault, happen)
    this.calm.disturbed(fault)
  }

  #strike(fault: Fault, happen: Happen): void {
    const { replicas } = this.world
    switch (fault.kind) {
      case "split":
        return happen(fault, (end) => this.#split(fault, end))
      case "clock":
        return happen(fault, (end) => {
          this.#clockErrorsMs.set(fault.target, (fault.amount - 0.5) * 2 * CLOCK_ERROR_MS_MAX)
          end(() => void this.#clockErrorsMs.delete(fault.target))
        })
      case "power-failure":
        return happen(fault, (end) => {
          for (const replica of replicas) replica.crash()
          end(() => {
            for (const replica of replicas) replica.start()
          })
        })
      case "stop":
        // it may end after all others are healed, and is to be back before the world ends
        return happen({ ...fault, durationMs: Math.min(fault.durationMs, STOPPED_MS_MAX) })
      default:
        happen(fault)
        if (ROBS.has(fault.kind)) this.archive.robs(fault.target)
    }
  }

  /** Each replica and each client is on one of two or three sides. */
  #split({ amount, atMs }: Fault, end: (undo: () => void) => void): void {
    const { replicas, clients, network } = this.world
    const random = new Random(`sides ${atMs}`)
    const sides = amount < 0.7 ? 2 : 3
    const names = [...replicas.map(({ replica }) => replica), ...clients.map((_, i) => `c${i}`)]
    const all = names.map((name) => ({ name, side: random.integer(1, sides) }))
    const ways = all.flatMap((from) =>
      all.filter(({ side }) => side !== from.side).map((to) => [from.name, to.name] as const),
    )
    for (const [from, to] of ways) network.cut(from, to)
    end(() => {
      for (const [from, to] of ways) network.mend(from, to)
    })
  }

  admits(): boolean {
    return true
  }

  heal(): void {
    this.#clockErrorsMs.clear()
    for (const disk of this.world.disks) {
      disk.isFull = false
      disk.slowMs = 0
    }
  }
}
