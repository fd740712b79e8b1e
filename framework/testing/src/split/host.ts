import type { ActorDefinition } from "@lockstep/actor"
import { invariant, type Partition, type Partitioning, type ReplicaId } from "@lockstep/core"
import {
  childrenOf,
  Divider,
  type DividerOutput,
  firstPositionOf,
  hostingOf,
  LogCursor,
  type MoveProgress,
  moveProgressOf,
  type ReplicaStatus,
  type Share,
  type SplitProgress,
  splitProgressOf,
  type SplitView,
  mayDerive,
} from "@lockstep/replication"
import type { SimulatedDisk } from "../cluster/disk.ts"
import type { SimulatedReplicaHooks } from "../cluster/replica-environment.ts"
import type { SimulatedReplica } from "../cluster/replica.ts"
import type { PlacedScenario } from "../placement/scenario.ts"
import type { PartitionPlace } from "../scenario/scenario.ts"
import { EFFECTIVELY_UNLIMITED, type Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { GroupPlan } from "./scenario.ts"

/** The world of one partition of a group that splits. */
export type PartitionWorld = World<PlacedScenario & { readonly place: PartitionPlace }>

/** The process that runs a host, and the hosts of the group's other partitions. */
export interface HostProcess {
  readonly index: number
  readonly plan: GroupPlan
  readonly random: Random
  /** By partition. */
  readonly hosts: ReadonlyArray<DividingHost>
  readonly isRunning: boolean
  readonly isLiar: boolean
  /** The count in the operator's last question. */
  readonly requested: Partitioning | undefined
  /** The mean delay before each step of a division. */
  readonly stepMs: number
  readPublished(): number
}

/** Observes a host on behalf of the checkers. */
export interface HostObserver {
  /** Called after the replica has read entries. */
  onView(host: DividingHost, view: SplitView): void
  onStored(host: DividingHost): void
  /** Called when the log has a roster that lets the host delete its files. */
  onDropped(host: DividingHost): void
  onShare(host: DividingHost, share: Share): void
}

type Rows = Map<string, Uint8Array>

/** One machine's part in one partition. It starts and deletes the replica, and derives the partition's children. */
export class DividingHost {
  readonly machine: HostProcess
  readonly isDead = false
  readonly #getWorld: () => PartitionWorld
  readonly #observer: HostObserver
  /** The latest epoch that has listed this machine. 0 while it has no files. */
  #recordedEpoch = 0
  #hasReachedLog = false
  #definitions: ReadonlyMap<string, ActorDefinition> = new Map()
  #divider: Divider | undefined
  #isStepDue = false
  /** The rows of the children's unfinished checkpoints. */
  readonly #unfinished = new Map<Partition, Rows>()
  /** This partition's first checkpoint, until the host has read the log's first entry for its header. */
  #offer: { readonly share: Share; readonly rows: Rows; readonly parent: DividingHost } | undefined

  constructor(machine: HostProcess, getWorld: () => PartitionWorld, observer: HostObserver) {
    this.machine = machine
    this.#getWorld = getWorld
    this.#observer = observer
  }

  get world(): PartitionWorld {
    return this.#getWorld()
  }

  get partition(): Partition {
    return this.world.scenario.place.partition
  }

  get replica(): SimulatedReplica {
    return this.world.replicas[this.machine.index] as SimulatedReplica // each machine has one
  }

  get disk(): SimulatedDisk {
    return this.world.disks[this.machine.index] as SimulatedDisk // each machine has one
  }

  get name(): ReplicaId {
    return this.replica.replica
  }

  /** Whether the roster in the log names this machine. */
  get isListed(): boolean {
    const { voters, standbys } = this.world.operator.stated
    return voters.includes(this.name) || standbys.includes(this.name)
  }

  get hasFiles(): boolean {
    return this.#recordedEpoch > 0
  }

  /** As in production, a process with an empty disk is not ready before it has reached the log. */
  get isReady(): boolean {
    return this.hasFiles ? this.status?.caughtUp === true : this.#hasReachedLog
  }

  /** Undefined unless the replica runs. */
  get status(): ReplicaStatus | undefined {
    return this.replica.isUp ? this.replica.protocol?.status : undefined
  }

  get moveProgress(): MoveProgress | undefined {
    const { status } = this
    return status && moveProgressOf(status, this.#recordedEpoch)
  }

  get splitProgress(): SplitProgress | undefined {
    const { status } = this
    return status && splitProgressOf(status, this.#divider?.preparedFor)
  }

  /** Whether the disk has a checkpoint that the log continues, or the log is complete. */
  get canRestart(): boolean {
    return this.disk.lastPosition + 1 >= this.world.log.state("", false).firstSeq
  }

  /** Adds a divider to each instance of the protocol. */
  wrap(hooks: SimulatedReplicaHooks): SimulatedReplicaHooks {
    // A whole status after every step would take a tenth of a world's time.
    let viewOf: ReplicaStatus["split"]
    let observed: SplitView["state"] | undefined
    return {
      ...hooks,
      isRetired: true,
      onStart: (header) => {
        const [options, { disk, machine, partition: parent }] = [hooks.onStart(header), this]
        const rowsPerStep = machine.random.pick([3, EFFECTIVELY_UNLIMITED, EFFECTIVELY_UNLIMITED])
        this.#definitions = options.definitions
        viewOf = undefined
        this.#divider = new Divider({ parent, source: disk, storedSeq: disk.checkpointSeq, rowsPerStep })
        return options
      },
      step: (protocol, input, now) => {
        const outputs = hooks.step(protocol, input, now)
        if (input._tag === "Persisted") {
          this.#divider?.stored(input.seq)
          this.#observer.onStored(this)
        }
        if (input._tag === "Persisted" || input._tag === "Tick") this.divideSoon()
        // With a primary, a step of a split takes effect when its record is committed.
        const view = this.world.mode.uses.includes("journal")
          ? (viewOf ??= protocol.status.split)?.()
          : undefined
        if (view?.isCommitted === true && view.state !== observed) {
          observed = view.state
          this.#observer.onView(this, view)
        }
        return outputs
      },
      onOutput: (output) => {
        hooks.onOutput?.(output)
        if (output._tag === "Persist") this.#divider?.taken(output.changes)
      },
      onEntriesRead: (status) => {
        hooks.onEntriesRead?.(status)
        const view = status.split?.()
        if (view !== undefined) this.#observer.onView(this, view)
        if (view?.state.phase._tag === "Divided") this.divideSoon()
      },
    }
  }

  /** Reads the metadata if it can, and starts the replica or deletes its files. */
  reread(): void {
    const { log, network, operator } = this.world
    if (!this.machine.isRunning || log.isUnavailable || network.isCut("log", this.name)) return
    this.#hasReachedLog = true
    this.#takeOffer()
    if (!this.hasFiles && !this.#mayOpen()) return
    const { roster } = operator.readCopy()
    if (this.machine.plan.isPlaced && hostingOf(this.name, roster, this.#recordedEpoch) === "delete")
      return this.hasFiles ? this.erase() : undefined
    this.#recordedEpoch = Math.max(this.#recordedEpoch, roster.epoch)
    if (
      this.replica.isRetired &&
      this.partition >= this.machine.plan.created &&
      this.disk.checkpointSeq === 0
    )
      this.world.count("split: a child starts empty")
    this.replica.isRetired = false
    this.replica.start()
  }

  stop(): void {
    this.replica.crash()
    this.replica.isRetired = true
    this.#offer = undefined
    this.#hasReachedLog = false
  }

  erase(): void {
    this.stop()
    this.disk.wipe()
    this.#recordedEpoch = 0
  }

  divideSoon(): void {
    if (this.#isStepDue || this.replica.isRetired) return
    this.#isStepDue = true
    const { random, stepMs } = this.machine
    this.world.schedule.after(random.exponential(stepMs), "a host divides", () => {
      this.#isStepDue = false
      this.#divide()
    })
  }

  #divide(): void {
    const { status, disk, machine } = this
    if (status === undefined || disk.isFull) return
    const view = status.split?.()
    const phase = view?.state.phase
    const children = phase?._tag === "Divided" ? childrenOf(this.partition, phase.attempt) : []
    const epoch = phase?._tag === "Divided" ? phase.handover.roster.epoch : 0
    const lacksCheckpoint = children.some((child) => this.#hostOf(child).#needsShare(epoch))
    const wanted = { requested: machine.requested, lacksCheckpoint }
    for (const output of this.#divider?.step(view, wanted, this.world.schedule.nowMs) ?? [])
      this.#carryOut(output)
  }

  #carryOut(output: DividerOutput): void {
    switch (output._tag) {
      case "Discard":
        return this.#unfinished.clear()
      case "Write": {
        const rows = this.#unfinished.get(output.child) ?? new Map<string, Uint8Array>()
        this.#unfinished.set(output.child, rows)
        for (const [id, bytes] of output.rows)
          if (bytes === undefined) rows.delete(id)
          else rows.set(id, bytes)
        return
      }
      case "Complete":
        for (const share of output.shares) {
          const child = this.#hostOf(share.partition)
          this.#observer.onShare(this, share)
          child.#offer = { share, rows: this.#unfinished.get(share.partition) ?? new Map(), parent: this }
          child.reread()
        }
        return this.#unfinished.clear()
      case "Checkpoint":
        return this.replica.request({ _tag: "Checkpoint", reason: "split" })
      case "Continue":
        return this.divideSoon()
    }
  }

  /** A share is of no use once the child's log has lost its first entry, or the child has left this machine. */
  #needsShare(inheritedEpoch: number): boolean {
    if (this.disk.checkpointSeq > 0 || this.#offer !== undefined || this.#isTruncated) return false
    const { plan } = this.machine
    const { copy } = this.world.operator
    return !plan.isPlaced || hostingOf(this.name, copy, inheritedEpoch) === "host"
  }

  get #isTruncated(): boolean {
    return this.world.log.state("", false).firstSeq > firstPositionOf(this.partition)
  }

  #takeOffer(): void {
    const offer = this.#offer
    if (offer === undefined || this.disk.isFull) return
    this.#offer = undefined
    if (this.disk.checkpointSeq > 0 || this.#isTruncated) return this.world.count("split: a share is dropped")
    const [{ share, rows, parent }, { log, mode, scenario }] = [offer, this.world]
    const [first] = log.entries()
    invariant(first !== undefined, "a child has a log before its parent divides")
    const cursor = new LogCursor(scenario.place)
    cursor.restore({ ...cursor.position, seq: first.seq - 1 })
    cursor.follow(first)
    const seed = mode.restore?.inherit?.(share.handover, {
      log: cursor.position,
      definitions: parent.#definitions,
    })
    invariant(seed !== undefined, "the mode can split")
    if (!this.replica.isRetired) this.world.count("split: an empty child restarts from its share")
    this.stop()
    const header = seed.seal(share.root)
    const indexed = this.machine.random.chance(0.5)
      ? { header, rows: share.loadedRows, index: share.index }
      : undefined
    this.disk.seed({ seq: seed.position, header, rows, buckets: share.buckets }, indexed)
    // The child's metadata may still have an ancestor's roster, which does not list this machine.
    this.#recordedEpoch = Math.max(this.#recordedEpoch, share.handover.roster.epoch)
  }

  /** A child starts empty once the machine knows of it, unless a parent here may still derive a share that is of use. */
  #mayOpen(): boolean {
    const { machine, partition } = this
    if (this.disk.checkpointSeq > 0 || partition < machine.readPublished()) return true
    const views = machine.hosts.flatMap((host) => {
      const view = host.status?.split?.()
      return view === undefined ? [] : { parent: host.partition, view }
    })
    const isAwaited =
      !this.#isTruncated && views.some(({ parent, view }) => mayDerive(parent, view, partition))
    return !isAwaited && views.some(({ view }) => partition < view.partitions)
  }

  #hostOf(partition: Partition): DividingHost {
    const host = this.machine.hosts[partition]
    invariant(host !== undefined, "a world has every partition that an operator may ask for")
    return host
  }
}
