import { defineActor } from "@lockstep/actor"
import { Partition } from "@lockstep/core"
import {
  originFromMetadata,
  parseLogIdentity,
  readStreamInfo,
  streamName,
  type GroupDescriptor,
} from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import { classShapeOf } from "../classes/class-shape.ts"
import { usesLog } from "../classes/hosting.ts"
import { OFFER } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import { until } from "../control/until.ts"
import type { HostedPartitions } from "./hosted-partitions.ts"
import type { ReplicaHost } from "./replica-host.ts"
import type { ReplicaSetup } from "./replica-parts.ts"
import { type Offer, offeredCheckpointOf, type OfferRequest } from "../reports/offer.ts"
import { partitionFilesIn } from "../storage/file-names.ts"
import type { KnownGroup } from "./known-group.ts"

type RunningReplica = Pick<ReplicaSetup, "connection" | "replica" | "options"> & {
  readonly known: KnownGroup
}

/** Interval at which a replica that does not read its log checks whether a restore has replaced it. */
const POLL_MS = 2000
/** How long a retiring replica waits for its last checkpoint. */
const SAVE_TIMEOUT_MS = 30_000
const REQUESTS_MAX = 64

/**
 * A running replica's part in backups and restores. It takes checkpoints when an operator asks. It retires if
 * a restore has replaced its log, or if the log is gone and an operator is about to rebuild the group.
 */
export class RunningState {
  readonly #replica: RunningReplica
  readonly #partitions: HostedPartitions
  readonly #retire: (detail: string) => void
  readonly #stops: ReadonlyArray<() => void>
  /** For each recent `Checkpoint` request, the position that its checkpoint must reach. */
  readonly #targets = new Map<string, number>()
  #isChecking = false
  #isClosed = false

  /** `retire` must stop the replica. It is called at most once. */
  constructor(replica: RunningReplica, partitions: HostedPartitions, retire: (detail: string) => void) {
    this.#replica = replica
    this.#partitions = partitions
    this.#retire = retire
    const [{ connection, options }, group] = [replica, this.#group]
    const readsLog = options.actors.some(usesLog)
    const poll = (): void => {
      const { all } = partitions
      if (!readsLog || all.length === 0 || all.some(({ live }) => !live)) void this.#retireIf("replaced")
    }
    const timer = setInterval(poll, POLL_MS).unref()
    this.#stops = [
      () => clearInterval(timer),
      connection.onReconnect(poll),
      serve(OFFER, { connection, group: group.group, replica: replica.replica }, (request, { id }) =>
        this.#answer(request, id),
      ),
    ]
  }

  close(): void {
    this.#isClosed = true
    for (const stop of this.#stops) stop()
  }

  get #group(): GroupDescriptor {
    return this.#replica.known.descriptor
  }

  #answer(request: OfferRequest, id: string): Offer | undefined {
    if (request._tag === "Retire") void this.#retireIf("missing")
    if (request._tag === "Compact") {
      const partition = this.#partitions.get(request.partition)
      if (partition === undefined)
        return { ...this.#describe(), caveats: this.#leftoversOf(request.partition) }
      const caveats = partition.live ? partition.compaction.poll(id, request.seq) : ["has halted"]
      return caveats && { ...this.#describe(), caveats }
    }
    if (request._tag !== "Checkpoint") return this.#describe()
    const partition = this.#partitions.get(request.partition)
    if (partition === undefined) return { ...this.#describe(), obstacle: "does not host the partition" }
    const obstacle = obstacleOf(partition)
    if (obstacle !== undefined) return { ...this.#describe(), obstacle }
    let target = this.#targets.get(id)
    if (target === undefined) {
      const { term, applied } = partition.status
      target = term?.committed ?? applied
      if (this.#targets.size >= REQUESTS_MAX) this.#targets.clear()
      this.#targets.set(id, target)
      // A second checkpoint at one position would replace the first, which has another digest and may be in use.
      if ((partition.checkpoints?.at(-1)?.seq ?? 0) < target) partition.checkpoint("backup")
    }
    const newest = partition.checkpoints?.slice(-1) ?? []
    if ((newest[0]?.seq ?? 0) < target) return undefined
    return { ...this.#describe(), checkpoints: newest.map(offeredCheckpointOf) }
  }

  /** Names the files that remain of a partition that other replicas host. */
  #leftoversOf(index: number): ReadonlyArray<string> {
    const [{ replica, options }, group] = [this.#replica, this.#group]
    if (group.logIds[index] === undefined) return [`has no partition ${index}`]
    const names = partitionFilesIn(options.dataDir, {
      group: group.group,
      partition: Partition(index),
      replica,
    })
    return names.map((name) => `keeps ${name} in ${options.dataDir}, which an operator must delete`)
  }

  #describe(): Offer {
    const definitions = this.#replica.options.actors.map(defineActor)
    return {
      isRunning: true,
      compacts: true,
      partitions: this.#group.partitions,
      mode: definitions[0]?.mode.kind ?? "",
      shapes: definitions.map(classShapeOf),
      logId: this.#group.logIds[0] ?? "",
      durable: this.#group.logIds.map((_, index) => this.#partitions.get(index)?.status.durable ?? 0),
      foreign: this.#partitions.all.reduce((sum, { status }) => sum + (status.quorums?.().foreign ?? 0), 0),
    }
  }

  /** Asks the servers, and not the operator, whether the log is gone. */
  async #retireIf(condition: "missing" | "replaced"): Promise<void> {
    if (this.#isChecking) return
    this.#isChecking = true
    const [{ connection }, group] = [this.#replica, this.#group]
    const count = condition === "missing" ? group.partitions : 1
    const fates = group.logIds.slice(0, count).map(async (logId, index) => {
      const info = await readStreamInfo(connection, streamName(group.group, Partition(index)))
      if (info === undefined) return "missing"
      const { metadata } = info.config
      const isReplaced =
        parseLogIdentity(metadata).logId !== logId && originFromMetadata(metadata) !== undefined
      return isReplaced ? "replaced" : "kept"
    })
    // While the servers are unavailable, the next poll or request checks again.
    const found = await Promise.all(fates).catch((): ReadonlyArray<string> => [])
    this.#isChecking = found.includes(condition)
    if (!this.#isChecking) return
    await this.#save()
    if (!this.#isClosed) this.#retire(DETAILS[condition])
  }

  /** A state machine has no journal, so whatever it executed since its last checkpoint is only in memory. */
  async #save(): Promise<void> {
    const { actors } = this.#replica.options
    if (actors.some((one) => defineActor(one).mode.traits.executes !== "all")) return
    const deadlineMs = performance.now() + SAVE_TIMEOUT_MS
    for (const partition of this.#partitions.all) {
      if (this.#isClosed) return
      const { applied, build } = partition.status
      if (!partition.live || build?.executes === false) continue
      partition.checkpoint("log-lost")
      const isSaved = (): boolean =>
        this.#isClosed || (partition.checkpoints?.at(-1)?.seq ?? applied) >= applied
      await until(isSaved, { timeoutMs: deadlineMs - performance.now(), intervalMs: 50 })
    }
  }
}

const DETAILS = {
  missing: "the group's log is gone, and an operator is restoring the group",
  replaced: "an operator has replaced the group's log",
}

/** Returns why a checkpoint of this replica could lack a write that it should have. */
function obstacleOf({ status, live, checkpoints }: ReplicaHost): string | undefined {
  if (checkpoints === undefined) return "has no data directory"
  if (!live) return "has halted"
  if (!status.caughtUp) return "has not caught up"
  return isServingOrLeaderless(status) ? undefined : "is not the primary"
}

function isServingOrLeaderless({ term }: ReplicaStatus): boolean {
  return term === undefined || (term.isPrimary && term.leased && term.committed >= term.position)
}
