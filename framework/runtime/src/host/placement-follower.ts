import { invariant, Partition, type Roster } from "@lockstep/core"
import { placedVotersOf, readStreamInfo, readStreamState, streamName } from "@lockstep/nats"
import { hostingOf, type MoveProgress, moveProgressOf } from "@lockstep/replication"
import { installSeed } from "../backup/seed-install.ts"
import { MOVE, type MoveRequest } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import { PlacementMarker } from "../storage/placement-marker.ts"
import type { GroupSetup, HostedPartitions } from "./hosted-partitions.ts"
import { handOverPrimaries } from "./load-turn.ts"
import type { GroupHost } from "./running-host.ts"

/** The operator announces every roster, so polling serves only a replica that was cut off. */
const POLL_MS = 30_000

/**
 * Makes a replica of a placed group host the partitions whose rosters list it, and delete the others. The replica
 * believes only the streams' metadata. The operator's question tells it when to read them.
 */
export class PlacementFollower {
  readonly #setup: GroupSetup
  readonly #hosted: HostedPartitions
  readonly #markers: ReadonlyArray<PlacementMarker>
  readonly #refreshing = new Map<Partition, Promise<void>>()
  /** The error of each partition that could not be opened or deleted. */
  readonly #failures = new Map<Partition, string>()
  #stops: ReadonlyArray<() => void> = []
  /** The groups that share the replica's thread. */
  #groups: () => ReadonlyArray<GroupHost> = () => []
  #isPlaced: boolean
  #isClosed = false
  #polls = 0

  constructor(setup: GroupSetup, hosted: HostedPartitions) {
    const { group, replica, options } = setup
    this.#setup = setup
    this.#hosted = hosted
    this.#isPlaced = group.placement !== undefined
    this.#markers = group.logIds.map(
      (logId, index) =>
        new PlacementMarker(options.dataDir, {
          group: group.group,
          partition: Partition(index),
          replica,
          logId,
        }),
    )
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

  async #answer(request: MoveRequest): Promise<MoveProgress | undefined> {
    const marker = this.#markers[request.partition]
    if (marker === undefined) return undefined
    const partition = Partition(request.partition)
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
    await this.#refresh(Partition(this.#polls++ % this.#markers.length))
    if (this.#isPlaced) for (const { partition } of this.#hosted.all) await this.#refresh(partition)
  }

  #refresh(partition: Partition): Promise<void> {
    const running =
      this.#refreshing.get(partition) ??
      this.#follow(partition).finally(() => this.#refreshing.delete(partition))
    this.#refreshing.set(partition, running)
    return running
  }

  async #follow(partition: Partition): Promise<void> {
    const roster = await this.#readRoster(partition).catch(() => undefined) // the next question or poll tries again
    if (roster === undefined || this.#isClosed) return
    try {
      await (this.#admits(partition, roster) ? this.#open(partition) : this.#delete(partition))
      this.#failures.delete(partition)
    } catch (cause) {
      const error = String(cause)
      if (!this.#failures.has(partition)) this.#hosted.report({ event: "failed", partition, error })
      this.#failures.set(partition, `has failed: ${error}`)
    }
  }

  /** Returns undefined unless the group is placed, and still has the log that the replica has joined. */
  async #readRoster(partition: Partition): Promise<Roster | undefined> {
    const { connection, group } = this.#setup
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
    const setup = { ...this.#setup, partition, disk: undefined }
    const seed = await installSeed({ ...setup, beforeLongLoad: () => Promise.resolve() }) // standbys join one at a time
    if (this.#isClosed) return
    const { rosters } = setup.group
    const places = rosters.flatMap(({ voters }) => voters)
    const share = Math.ceil(places.length / new Set(places).size)
    this.#hosted.open({ ...setup, seed: seed.checkpoint }, Math.max(share, this.#hosted.all.length + 1))
    this.#hosted.report({ event: "partition-added", partition })
  }

  async #delete(partition: Partition): Promise<void> {
    if (this.#hosted.get(partition) !== undefined)
      this.#hosted.report({ event: "partition-removed", partition })
    await this.#hosted.remove(partition)
    if (!this.#isClosed) this.#markerOf(partition).deletePartition()
  }

  #markerOf(partition: Partition): PlacementMarker {
    const marker = this.#markers[partition]
    invariant(marker !== undefined, "every partition has a marker")
    return marker
  }
}
