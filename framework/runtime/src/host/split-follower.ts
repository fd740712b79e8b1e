import { setImmediate } from "node:timers/promises"
import { invariant, Partition, type Partitioning } from "@lockstep/core"
import { readStreamState, streamName } from "@lockstep/nats"
import {
  type Checkpoint,
  childrenOf,
  firstPositionOf,
  type LogCursorPosition,
  type Share,
  splitProgressOf,
  type SplitView,
  type ReplicationMode,
  mayDerive,
} from "@lockstep/replication"
import { installSeed, readFirstEntry } from "../backup/seed-install.ts"
import { SPLIT, type SplitAnswer, type SplitRequest } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import type { ShareFiles } from "../storage/share-files.ts"
import { storesCheckpoint } from "../storage/store.ts"
import type { GroupSetup, HostedPartitions } from "./hosted-partitions.ts"
import type { KnownGroup } from "./known-group.ts"
import type { Nursery } from "./partition-divider.ts"
import type { PlacementFollower } from "./placement-follower.ts"
import { strictestModeOf } from "../classes/hosting.ts"

/** A replica gives up its preparation if no operator has asked for this long. */
const REQUEST_MS = 60_000
/** Of two operators that have both asked within this time, the one with the lower count goes first. */
const OVERLAP_MS = 3000
const CHECK_MS = 500
/** The operator announces a new count, so polling serves only a replica that was cut off. */
const POLL_MS = 30_000
/** Once the metadata has the new count, a child waits this long for its parent. It then asks its peers too. */
const DERIVATION_MS_MAX = 10_000

/**
 * Makes a replica host the partitions that a split adds. A child starts from the checkpoint that its parent has derived
 * here. If there will be none, it starts empty and fetches one from its peers.
 */
export class SplitFollower implements Nursery {
  readonly #setup: Omit<GroupSetup, "nursery">
  readonly #known: KnownGroup
  readonly #mode: ReplicationMode
  readonly #hosted: HostedPartitions
  #placement: PlacementFollower | undefined
  #request: { readonly wanted: Partitioning; readonly atMs: number } | undefined
  /** The cursors at the first entries of the children's logs. */
  readonly #starts = new Map<Partition, LogCursorPosition>()
  /** The reason that the logs of the requested partitions could not be read. */
  #obstacle: string | undefined
  /** The count in the group's metadata, and when it was first read. */
  #published: { readonly partitions: number; readonly sinceMs: number }
  #pollAtMs = performance.now() + POLL_MS
  /** The partitions that have been offered to the placement, and those that have had a checkpoint in this process. */
  readonly #admitted = new Set<number>()
  readonly #stored = new Set<number>()
  #stops: ReadonlyArray<() => void> = []
  #isChecking = false
  #isClosed = false

  constructor(setup: Omit<GroupSetup, "nursery">, known: KnownGroup, hosted: HostedPartitions) {
    this.#setup = setup
    this.#known = known
    this.#mode = strictestModeOf(setup.options.actors, setup.group)
    this.#hosted = hosted
    this.#published = { partitions: setup.group.partitions, sinceMs: 0 }
    for (const index of setup.group.logIds.keys()) this.#admitted.add(index)
  }

  get requested(): Partitioning | undefined {
    const { wanted, atMs = 0 } = this.#request ?? {}
    return performance.now() < atMs + REQUEST_MS ? wanted : undefined
  }

  start(placement: PlacementFollower): void {
    const { connection, group, replica } = this.#setup
    const timer = setInterval(() => void this.#check(), CHECK_MS).unref()
    this.#placement = placement
    this.#stops = [
      () => clearInterval(timer),
      serve(SPLIT, { connection, group: group.group, replica }, (request) => this.#answer(request)),
    ]
  }

  close(): void {
    this.#isClosed = true
    for (const stop of this.#stops) stop()
  }

  lacksCheckpoint(parent: number, { state: { phase } }: SplitView): boolean {
    if (phase._tag !== "Divided" || phase.prunedSteps > 0) return false
    return childrenOf(parent, phase.attempt).some((child) => {
      if (this.#runsWithCheckpoint(child)) this.#stored.add(child)
      return !this.#stored.has(child)
    })
  }

  async adopt(shares: ReadonlyArray<Share>, files: ShareFiles, partitions: number): Promise<void> {
    await this.#known.extendTo(partitions)
    for (const share of shares) {
      const log = await this.#readStart(share.partition)
      if (log !== undefined && !this.#runsWithCheckpoint(share.partition))
        await this.#placement?.replace(share.partition, share.handover.roster, () =>
          this.#install(share, log, files),
        )
      this.#stored.add(share.partition)
      await setImmediate() // the other partitions are serving
    }
  }

  /** Returns the checkpoint to start from, or undefined if the child's store has one already. */
  async #install(share: Share, log: LogCursorPosition, files: ShareFiles): Promise<Checkpoint | undefined> {
    const { partition, handover, root, buckets, index, loadedRows } = share
    const [{ definitions, options, replica }, group] = [this.#setup, this.#known.descriptor]
    const [logId = "", rules] = [group.logIds[partition], this.#mode.restore]
    invariant(rules?.inherit !== undefined, "only a mode that can split divides a partition")
    await installSeed({ ...this.#setup, group, partition, beforeLongLoad: () => Promise.resolve() })
    if (
      this.#isClosed ||
      storesCheckpoint(options.dataDir, { group: group.group, partition, replica, logId })
    )
      return undefined
    const header = rules.inherit(handover, { log, definitions }).seal(root)
    files.install(partition, logId, { header, buckets })
    // An iterator releases the rows once they have been read.
    return { header, rows: loadedRows.entries(), index }
  }

  #runsWithCheckpoint(child: Partition): boolean {
    return (this.#hosted.get(child)?.checkpoints?.at(-1)?.seq ?? 0) > 0
  }

  #answer({ wanted, published }: SplitRequest): SplitAnswer {
    const atMs = performance.now()
    const other =
      this.#request && atMs < this.#request.atMs + OVERLAP_MS ? this.#request.wanted.partitions : 0
    const waits = other > published && other < (wanted?.partitions ?? 0)
    if (wanted !== undefined && !waits) this.#request = { wanted, atMs }
    if (published > this.#published.partitions) this.#pollAtMs = 0
    void this.#check()
    const progress = this.#hosted.all.map(({ partition, status, divider, live }) => {
      const mayStart = this.#requestedChildrenOf(partition, status.split?.()).every((one) =>
        this.#starts.has(one),
      )
      const own = splitProgressOf(status, mayStart ? divider?.preparedFor : undefined)
      return [partition, live ? own : { applied: own.applied }] as const
    })
    const { traits, quorum } = this.#mode
    const { decides } = traits
    const obstacle = waits ? `another operator is splitting into ${other} partitions` : this.#obstacle
    return { progress, decides, quorum: decides === "votes" ? quorum : 1, obstacle }
  }

  #requestedChildrenOf(parent: Partition, view: SplitView | undefined): ReadonlyArray<Partition> {
    const [from = 0, to = 0] = [view?.partitions, this.requested?.partitions]
    return to > from && to % from === 0 ? childrenOf(parent, { from, to }) : []
  }

  async #check(): Promise<void> {
    if (this.#isChecking || this.#isClosed) return
    this.#isChecking = true
    try {
      await this.#readPublished()
      await this.#admitChildren()
      // A replica that may not read these logs must find that out before the split.
      for (const { partition, status } of this.requested === undefined ? [] : this.#hosted.all)
        for (const child of this.#requestedChildrenOf(partition, status.split?.()))
          await this.#readStart(child)
      this.#obstacle = undefined
    } catch (cause) {
      this.#obstacle = cause instanceof Error ? cause.message : String(cause) // the next check tries again
    }
    this.#isChecking = false
  }

  async #readPublished(): Promise<void> {
    if (performance.now() < this.#pollAtMs) return
    this.#pollAtMs = performance.now() + POLL_MS
    const partitions = await this.#known.readPublished()
    if (partitions > this.#published.partitions) this.#published = { partitions, sinceMs: performance.now() }
  }

  /** Before the metadata has the new count, only a parent knows of its children. */
  async #admitChildren(): Promise<void> {
    const { partitions: published, sinceMs } = this.#published
    const views = this.#hosted.all.flatMap(({ partition, status, divider }) => {
      const view = status.split?.()
      divider?.wake()
      return view === undefined ? [] : { partition, view }
    })
    const counts = views.map(({ view }) => view.partitions)
    await this.#known.extendTo(Math.max(published, ...counts))
    const [{ group, logIds }, { replica, options }] = [this.#known.descriptor, this.#setup]
    for (const [index, logId] of logIds.entries()) {
      if (this.#admitted.has(index)) continue
      const partition = Partition(index)
      const isDue = index < published && performance.now() > sinceMs + DERIVATION_MS_MAX
      const isReady =
        isDue ||
        !views.some((parent) => mayDerive(parent.partition, parent.view, index)) ||
        this.#stored.has(index) ||
        storesCheckpoint(options.dataDir, { group, partition, replica, logId })
      if (isReady && (await this.#placement?.admit(partition))) this.#admitted.add(index)
    }
  }

  /** Returns undefined if the log has been truncated, which shows that enough other replicas have the child. */
  async #readStart(partition: Partition): Promise<LogCursorPosition | undefined> {
    const known = this.#starts.get(partition)
    if (known !== undefined) return known
    const { connection, group, ahead } = this.#setup
    const { logId } = await readStreamState(connection, streamName(group.group, partition))
    const log = { group: group.group, partition, logId, seq: firstPositionOf(partition) }
    const start = await readFirstEntry(connection, log, ahead)
    if (start === "truncated") return undefined
    this.#starts.set(partition, start)
    return start
  }
}
