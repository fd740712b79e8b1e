import { invariant, Partition, type Roster } from "@lockstep/core"
import { placedVotersOf, readStreamInfo, readStreamState, streamName } from "@lockstep/nats"
import { hostingOf, type MoveProgress, moveProgressOf, type Checkpoint } from "@lockstep/replication"
import { installSeed } from "../backup/seed-install.ts"
import { MOVE, type MoveRequest } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import { PlacementMarker } from "../storage/placement-marker.ts"
import type { GroupSetup, HostedPartitions } from "./hosted-partitions.ts"
import { handOverPrimaries } from "./load-turn.ts"
import type { GroupHost } from "./running-host.ts"
import type { KnownGroup } from "./known-group.ts"

/** The operator announces every roster, so polling serves only a replica that was cut off. */
const POLL_MS = 30_000

/**
 * Makes a replica of a placed group host the partitions whose rosters list it, and delete the others. The replica
 * believes only the streams' metadata. The operator's question tells it when to read them.
 */
export class PlacementFollower {
  readonly #setup: GroupSetup
  readonly #hosted: HostedPartitions
  readonly #known: KnownGroup
  readonly #markers = new Map<Partition, PlacementMarker>()
  readonly #running = new Map<Partition, Promise<unknown>>()
  /** The error of each partition that could not be opened or deleted. */
  readonly #failures = new Map<Partition, string>()
  #stops: ReadonlyArray<() => void> = []
  /** The groups that share the replica's thread. */
  #groups: () => ReadonlyArray<GroupHost> = () => []
  #isPlaced: boolean
  #isClosed = false
  #polls = 0

  constructor(setup: GroupSetup, known: KnownGroup, hosted: HostedPartitions) {
    this.#setup = setup
    this.#known = known
    this.#hosted = hosted
    this.#isPlaced = setup.group.placement !== undefined
  }

  /** Returns the partitions to start with, and deletes those that have moved away while the replica was down. */
  selectFirst(): ReadonlyArray<Partition> {
    return this.#setup.group.rosters.flatMap((roster, index) => {
      const partition = Partition(index)
      if (!this.#isPlaced || this.#admits(partition, roster)) return partition
      this.#markerOf(partition).deletePartition()
      return []
    })
  }

  /** Follows the rosters from now on. A group without placement may get it while it runs. */
  start(own: GroupHost): void {
    const { connection, group, replica, options } = this.#setup
    this.#groups = () => [own, ...(options.otherGroups?.() ?? [])]
    const timer = setInterval(() => void this.#poll(), POLL_MS).unref()
    this.#stops = [
      () => clearInterval(timer),
      serve(MOVE, { connection, group: group.group, replica }, (request) => this.#answer(request)),
    ]
  }

  /** No partition is opened or deleted after this call. */
  close(): void {
    this.#isClosed = true
    for (const stop of this.#stops) stop()
  }

  /** Starts a partition that a split has added, if it belongs here. Returns false if that has failed. */
  admit(partition: Partition): Promise<boolean> {
    return this.#inTurn(partition, () =>
      this.#isPlaced ? this.#follow(partition) : this.#attempt(partition, () => this.#open(partition)),
    )
  }

  /**
   * Stops a child if it runs, and starts it from the checkpoint that `install` stores and returns. `roster` is the
   * child's first, which the metadata may lack.
   */
  replace(
    partition: Partition,
    roster: Roster,
    install: () => Promise<Checkpoint | undefined>,
  ): Promise<void> {
    return this.#inTurn(partition, async () => {
      if (this.#isPlaced && !this.#admits(partition, roster)) return
      await this.#hosted.remove(partition)
      this.#start(partition, await install())
    })
  }

  async #answer(request: MoveRequest): Promise<MoveProgress | undefined> {
    if (this.#known.descriptor.logIds[request.partition] === undefined)
      await this.#known.extendTo(await this.#known.readPublished())
    if (this.#known.descriptor.logIds[request.partition] === undefined) return undefined
    const partition = Partition(request.partition)
    const marker = this.#markerOf(partition)
    if (request.epoch > marker.epoch || this.#hosted.get(partition) === undefined)
      await this.#refresh(partition)
    const { status, live, checkpoints } = this.#hosted.get(partition) ?? {}
    const failure = this.#failures.get(partition)
    if (status === undefined) return { epoch: 0, applied: 0, durable: 0, obstacle: failure }
    const progress = moveProgressOf(status, marker.epoch)
    if (checkpoints === undefined) return { ...progress, obstacle: "has no data directory" }
    return {
      ...progress,
      obstacle: failure ?? progress.obstacle ?? (live === true ? undefined : "has failed"),
    }
  }

  /** Reads the hosted partitions' rosters and one other, so that the cost does not grow with the group. */
  async #poll(): Promise<void> {
    await this.#refresh(Partition(this.#polls++ % this.#known.descriptor.partitions))
    if (this.#isPlaced) for (const { partition } of this.#hosted.all) await this.#refresh(partition)
  }

  #refresh(partition: Partition): Promise<unknown> {
    return this.#running.get(partition) ?? this.#inTurn(partition, () => this.#follow(partition))
  }

  /** Runs the changes of one partition one after another. */
  #inTurn<Result>(partition: Partition, change: () => Promise<Result>): Promise<Result> {
    const result = (this.#running.get(partition) ?? Promise.resolve()).then(change)
    const ended: Promise<unknown> = Promise.allSettled([result]).then(
      () => this.#running.get(partition) === ended && this.#running.delete(partition),
    )
    this.#running.set(partition, ended)
    return result
  }

  /** Returns false if the partition may not be as its roster says. */
  async #follow(partition: Partition): Promise<boolean> {
    const roster = await this.#readRoster(partition).catch(() => undefined) // the next question or poll tries again
    if (roster === undefined || this.#isClosed) return false
    return await this.#attempt(partition, () =>
      this.#admits(partition, roster) ? this.#open(partition) : this.#delete(partition),
    )
  }

  async #attempt(partition: Partition, change: () => Promise<void>): Promise<boolean> {
    try {
      await change()
      this.#failures.delete(partition)
    } catch (cause) {
      const error = String(cause)
      if (!this.#failures.has(partition)) this.#hosted.report({ event: "failed", partition, error })
      this.#failures.set(partition, `has failed: ${error}`)
    }
    return !this.#failures.has(partition)
  }

  /** Returns undefined unless the group is placed, and still has the log that the replica has joined. */
  async #readRoster(partition: Partition): Promise<Roster | undefined> {
    const [{ connection }, group] = [this.#setup, this.#known.descriptor]
    if (!this.#isPlaced) {
      const first = await readStreamInfo(connection, streamName(group.group, Partition(0)))
      if (placedVotersOf(first?.config.metadata) === undefined) return undefined
      this.#isPlaced = true
    }
    const { logId, roster } = await readStreamState(connection, streamName(group.group, partition))
    return logId === group.logIds[partition] ? roster : undefined
  }

  /** Whether the replica hosts the partition. If so, that is on its disk on return. */
  #admits(partition: Partition, roster: Roster): boolean {
    const marker = this.#markerOf(partition)
    if (hostingOf(this.#setup.replica, roster, marker.epoch) === "delete") return false
    marker.record(roster.epoch)
    return true
  }

  async #open(partition: Partition): Promise<void> {
    if (this.#hosted.get(partition) !== undefined) return
    await handOverPrimaries(this.#groups)
    if (this.#isClosed) return
    const setup = { ...this.#setup, group: this.#known.descriptor, partition }
    const seed = await installSeed({ ...setup, beforeLongLoad: () => Promise.resolve() }) // standbys join one at a time
    this.#start(partition, seed.checkpoint)
  }

  #start(partition: Partition, seed: Checkpoint | undefined): void {
    if (this.#isClosed) return
    const group = this.#known.descriptor
    const places = group.rosters.flatMap(({ voters }) => voters)
    const share = Math.ceil(places.length / new Set(places).size)
    const setup = { ...this.#setup, group, partition, disk: undefined, seed }
    this.#hosted.open(setup, Math.max(share, this.#hosted.all.length + 1))
    this.#hosted.report({ event: "partition-added", partition })
  }

  async #delete(partition: Partition): Promise<void> {
    if (this.#hosted.get(partition) !== undefined)
      this.#hosted.report({ event: "partition-removed", partition })
    await this.#hosted.remove(partition)
    if (!this.#isClosed) this.#markerOf(partition).deletePartition()
  }

  #markerOf(partition: Partition): PlacementMarker {
    const [{ replica, options }, { group, logIds }] = [this.#setup, this.#known.descriptor]
    const logId = logIds[partition]
    invariant(logId !== undefined, "a replica places only partitions whose logs it has read")
    const marker =
      this.#markers.get(partition) ??
      new PlacementMarker(options.dataDir, { group, partition, replica, logId })
    this.#markers.set(partition, marker)
    return marker
  }
}
