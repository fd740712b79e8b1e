import { hostingOf, type MoveProgress, moveProgressOf } from "@lockstep/replication"
import type { SimulatedDisk } from "../cluster/disk.ts"
import type { SimulatedReplica } from "../cluster/replica.ts"
import type { World } from "../simulator/world.ts"
import type { PlacedScenario } from "./scenario.ts"
import { invariant, type ReplicaId } from "@lockstep/core"

/** A machine of the pool. It runs its replica of the partition only while the roster in the metadata says so. */
export class SimulatedHost {
  readonly index: number
  readonly name: ReplicaId
  readonly zone: number
  readonly replica: SimulatedReplica
  readonly disk: SimulatedDisk
  readonly #world: World
  #recordedEpoch = 0
  #downUntilMs = 0
  #hasDeleted = false

  constructor(world: World<PlacedScenario>, index: number) {
    const [replica, disk] = [world.replicas[index], world.disks[index]]
    invariant(replica !== undefined && disk !== undefined, "a host has a replica and a disk")
    this.#world = world
    this.index = index
    this.name = replica.replica
    this.zone = index % world.scenario.pool.zones
    this.replica = replica
    this.disk = disk
    if (world.genesis.voters.includes(this.name)) this.#recordedEpoch = world.genesis.epoch
    else this.#stop()
  }

  get hasFiles(): boolean {
    return this.#recordedEpoch > 0
  }

  /** Whether the roster in the log names this replica. */
  get isListed(): boolean {
    const { voters, standbys } = this.#world.operator.stated
    return voters.includes(this.name) || standbys.includes(this.name)
  }

  get isDead(): boolean {
    return this.#downUntilMs === Number.POSITIVE_INFINITY
  }

  get progress(): MoveProgress | undefined {
    const { isUp, protocol } = this.replica
    return isUp && protocol !== undefined ? moveProgressOf(protocol.status, this.#recordedEpoch) : undefined
  }

  /** Reads the roster if it can, and starts the partition or deletes its files. Returns true if it has deleted them. */
  reread(): boolean {
    const { schedule, network, log, operator } = this.#world
    const isDown = schedule.nowMs < this.#downUntilMs || !(this.replica.isUp || this.replica.isRetired)
    if (isDown || log.isUnavailable || network.isCut("log", this.name)) return false
    const [{ roster }, { hasFiles }] = [operator.readCopy(), this]
    if (hostingOf(this.name, roster, this.#recordedEpoch) === "delete") {
      if (hasFiles) this.erase()
      this.#hasDeleted ||= hasFiles
      return hasFiles
    }
    if (!hasFiles && this.#hasDeleted)
      this.#world.count(`move: a replica returns${roster === operator.copy ? "" : " by a stale roster"}`)
    this.#recordedEpoch = Math.max(this.#recordedEpoch, roster.epoch)
    this.replica.isRetired = false
    this.replica.start()
    return false
  }

  /** Turns the machine off, for ever if the duration is infinite. */
  fail(durationMs: number): void {
    this.#downUntilMs = Math.max(this.#downUntilMs, this.#world.schedule.nowMs + durationMs)
    this.#stop()
  }

  erase(): void {
    this.#stop()
    this.disk.wipe()
    this.#recordedEpoch = 0
  }

  #stop(): void {
    this.replica.crash()
    this.replica.isRetired = true
  }
}
