import type { QuarantinedMethod } from "@lockstep/actor"
import type { Partitioning } from "@lockstep/core"
import { stopGracefully } from "../cluster/graceful-stop.ts"
import type { Fault } from "../scenario/faults.ts"
import type { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { DividingHost, HostProcess } from "./host.ts"
import type { GroupPlan } from "./scenario.ts"

const REREAD_MEAN_MS = 300
/** The time limits of a graceful shutdown, as a manifest sets them by default. */
const SHUTDOWN = { drainMs: 10_000, killAfterMs: 30_000 }

interface MachineOptions extends Pick<HostProcess, "index" | "plan" | "random" | "readPublished" | "stepMs"> {
  readonly world: World
  /** Injects a fault into this machine's replica of every partition. */
  readonly injectEverywhere: (fault: Fault) => void
  readonly mayLoseDisk: () => boolean
}

/** One process that hosts its replicas of all partitions of a group. They fail together. */
export class SimulatedMachine implements HostProcess {
  readonly index: number
  readonly plan: GroupPlan
  readonly random: Random
  readonly hosts: Array<DividingHost> = []
  readonly stepMs: number
  readonly readPublished: () => number
  requested: Partitioning | undefined
  /** The number of the build that the process runs. */
  build = 0
  readonly #options: MachineOptions
  /** The number of reasons for which the process is stopped or paused. */
  #outages = 0
  readonly #quarantines = new Map<number, ReadonlyArray<QuarantinedMethod>>()

  constructor(options: MachineOptions) {
    this.#options = options
    this.index = options.index
    this.plan = options.plan
    this.random = options.random
    this.readPublished = options.readPublished
    this.stepMs = options.stepMs
  }

  get isRunning(): boolean {
    return this.#outages === 0
  }

  get isLiar(): boolean {
    return this.plan.liars.includes(this.index)
  }

  /** Whether a supervisor may restart the next machine. */
  get isReady(): boolean {
    return this.isRunning && this.hosts.every(({ isReady }) => isReady)
  }

  /** Whether a replica tells its operator to bring the old build back. */
  get asksForOldBuild(): boolean {
    return this.hosts.some(({ status }) => status?.waits?.includes("cannot switch builds yet") === true)
  }

  start(): void {
    this.#reread()
    this.#options.world.schedule.after(this.random.exponential(REREAD_MEAN_MS), "a machine rereads", () =>
      this.start(),
    )
  }

  strike(fault: Fault): void {
    const { world, injectEverywhere } = this.#options
    const { kind, durationMs } = fault
    if ((kind === "disk-lost" || kind === "disk-rotten") && !this.#options.mayLoseDisk()) return
    world.count(kind)
    if (kind === "disk-rolled-back") return this.#rollBackAfter(durationMs)
    if (kind === "pause") this.#suspendFor(durationMs)
    if (kind !== "crash" && kind !== "disk-lost" && kind !== "disk-rotten")
      return injectEverywhere({ ...fault, target: this.index })
    this.#stopFor(durationMs)
    for (const host of this.hosts) {
      if (kind === "disk-lost") host.erase()
      if (kind === "disk-rotten" && this.random.chance(0.7)) host.disk.corrupt()
    }
  }

  /** Restarts the process with this build, with or without a drain. */
  deploy(build: number, onStarted: () => void = () => undefined): void {
    const { schedule } = this.#options.world
    let draining = 1
    const onStopped = (): void => {
      if (--draining > 0) return
      const downMs = this.random.exponential(200)
      this.build = build
      this.#stopFor(downMs)
      this.#outages--
      schedule.after(downMs + 1, "a machine has a new build", onStarted)
    }
    this.#outages++
    for (const { replica } of this.random.chance(0.7) ? this.hosts : []) {
      draining++
      stopGracefully(replica, { schedule, ...SHUTDOWN, onStopped })
    }
    onStopped()
  }

  /** Ends the process as its watchdog does, which first stores the proofs of all partitions. */
  endStuckProcess(downMs: number): void {
    for (const { replica } of this.hosts) replica.stop()
    this.#stopFor(downMs)
  }

  /** Passes one partition's quarantine to the others. */
  shareQuarantine(partition: number, methods: ReadonlyArray<QuarantinedMethod>): void {
    this.#quarantines.set(partition, methods)
    const all = [...this.#quarantines.values()].flat()
    for (const { replica } of this.hosts) replica.request({ _tag: "SharedQuarantine", methods: all })
  }

  #rollBackAfter(durationMs: number): void {
    for (const { disk } of this.hosts) disk.backUp()
    this.#options.world.schedule.after(durationMs, "a disk is rolled back", () => {
      if (!this.#options.mayLoseDisk()) return
      this.#stopFor(0)
      for (const { disk } of this.hosts) disk.rollBack()
    })
  }

  #stopFor(durationMs: number): void {
    for (const host of this.hosts) host.stop()
    this.requested = undefined
    this.#quarantines.clear()
    this.#suspendFor(durationMs)
  }

  #suspendFor(durationMs: number): void {
    this.#outages++
    this.#options.world.schedule.after(durationMs, "a machine returns", () => {
      this.#outages--
      this.#reread()
    })
  }

  #reread(): void {
    for (const host of this.hosts) host.reread()
  }
}
