import type { ActorCallTarget } from "@lockstep/actor"
import type { GroupName, LockstepError, Outcome, Partition, ReplicaId } from "@lockstep/core"
import type { ClientCounts, Decision } from "@lockstep/replication"
import type { Attributes, Histogram, Meter } from "@opentelemetry/api"
import { sumClientCounts } from "./client-counts.ts"
import {
  createDurationHistogram,
  registerMetricCollector,
  type ReportMetricCallback,
  registeredMeter,
} from "./instruments.ts"
import { errorTypeOf, CallAttributeCache } from "../call-attributes.ts"
import { ATTRIBUTES } from "../names.ts"

/**
 * Maximum number of sent batches whose send time is remembered until the log acknowledges them. The limit is
 * needed because an acknowledgement may never arrive.
 */
const UNACKNOWLEDGED_MAX = 1024

interface WatchedClient {
  readonly group: GroupName
  readonly partition: Partition
  readonly voters: ReadonlyArray<ReplicaId>
  readonly counts: () => ClientCounts
  /**
   * Returns how many more voting replicas can fail while calls still reach a quorum, or undefined if that is
   * unknown.
   */
  readonly margin: () => number | undefined
}

/** Metrics of the calls that one client makes to one partition. */
export class ClientMetrics {
  readonly #attributes: Attributes
  readonly #methods: CallAttributeCache
  readonly #durations: Histogram
  readonly #votes: Histogram
  readonly #appends: Histogram
  /**
   * The time at which each unacknowledged batch was first sent to the log, keyed by the number (token) that
   * identifies the append.
   */
  readonly #sentMs = new Map<number, number>()
  /**
   * The most recent voting result whose duration was recorded. All calls of a batch share one voting result,
   * and this field prevents recording its duration more than once.
   */
  #lastDecision: Decision | undefined
  readonly #unregister: () => void

  private constructor(meter: Meter, partitionClient: WatchedClient) {
    const { group, partition } = partitionClient
    this.#methods = new CallAttributeCache({ [ATTRIBUTES.group]: group })
    this.#attributes = { [ATTRIBUTES.group]: group, [ATTRIBUTES.partition]: partition }
    this.#durations = createDurationHistogram(meter, "callDuration", "coarse")
    this.#votes = createDurationHistogram(meter, "voteDuration", "coarse")
    this.#appends = createDurationHistogram(meter, "appendDuration", "coarse")
    this.#unregister = watch(meter, partitionClient)
  }

  /**
   * Creates the metrics for one partition's client. Returns undefined if the application has not registered
   * an OpenTelemetry meter provider.
   */
  static of(partitionClient: WatchedClient): ClientMetrics | undefined {
    const meter = registeredMeter()
    return meter && new ClientMetrics(meter, partitionClient)
  }

  settled(
    callee: ActorCallTarget,
    {
      outcome,
      decision,
      sinceMs,
      nowMs,
    }: {
      readonly outcome: Outcome
      readonly decision: Decision | undefined
      readonly sinceMs: number
      readonly nowMs: number
    },
  ): void {
    this.#record(callee, errorTypeOf(outcome), nowMs - sinceMs)
    if (decision === undefined || decision === this.#lastDecision) return
    this.#lastDecision = decision
    this.#votes.record(seconds(nowMs - decision.firstVoteMs), this.#attributes)
  }

  failed(callee: ActorCallTarget, error: LockstepError, durationMs: number): void {
    this.#record(callee, error._tag, durationMs)
  }

  /** Records that a batch was sent to the log. Retries keep the first send time. */
  appending(token: number, nowMs: number): void {
    if (this.#sentMs.has(token)) return
    this.#sentMs.set(token, nowMs)
    if (this.#sentMs.size <= UNACKNOWLEDGED_MAX) return
    for (const oldest of this.#sentMs.keys()) {
      this.#sentMs.delete(oldest)
      return
    }
  }

  /** Records the append latency of a batch that the log acknowledged. */
  appended(token: number, nowMs: number): void {
    const sentMs = this.#sentMs.get(token)
    if (sentMs === undefined) return
    this.#sentMs.delete(token)
    this.#appends.record(seconds(nowMs - sentMs), this.#attributes)
  }

  close(): void {
    this.#unregister()
  }

  #record({ definition, member }: ActorCallTarget, errorType: string | undefined, durationMs: number): void {
    this.#durations.record(seconds(durationMs), this.#methods.of(definition.type, member, errorType))
  }
}

function seconds(durationMs: number): number {
  return Math.max(0, durationMs) / 1000
}

/**
 * Sums the metrics of all clients in this process that call the same partition. These clients have identical
 * metric attributes, so they cannot be reported separately.
 *
 * The counts of a closed client stay in the sum until the last client closes. Otherwise a counter would
 * decrease, and monitoring would interpret that as a reset.
 */
class PartitionClientTotals {
  readonly #open = new Set<WatchedClient>()
  readonly #attributes: Readonly<Record<string, string | number>>
  readonly #voters: ReadonlyArray<ReplicaId>
  readonly #unregister: () => void
  #closed = sumClientCounts([])

  constructor(meter: Meter, { group, partition, voters }: WatchedClient) {
    this.#attributes = { [ATTRIBUTES.group]: group, [ATTRIBUTES.partition]: partition }
    this.#voters = voters
    this.#unregister = registerMetricCollector(meter, (report) => this.#collect(report))
  }

  open(partitionClient: WatchedClient): void {
    this.#open.add(partitionClient)
  }

  /** Removes a client. Returns true if it was the last open one. */
  close(partitionClient: WatchedClient): boolean {
    if (this.#open.delete(partitionClient))
      this.#closed = sumClientCounts([this.#closed, partitionClient.counts()])
    if (this.#open.size > 0) return false
    this.#unregister()
    return true
  }

  #collect(report: ReportMetricCallback): void {
    const counts = sumClientCounts([
      this.#closed,
      ...[...this.#open].map((partitionClient) => partitionClient.counts()),
    ])
    report("batches", counts.batches, this.#attributes)
    report("commands", counts.commands, this.#attributes)
    report("votesStrange", counts.strangers, this.#attributes)
    report("appendsRepeated", counts.appendedAgain, this.#attributes)
    report("votesAsked", counts.asked, this.#attributes)
    // Report zeros too, or a rate query would miss the first dissent.
    for (const replica of new Set([...this.#voters, ...counts.matches.keys(), ...counts.dissents.keys()])) {
      const about = { ...this.#attributes, [ATTRIBUTES.replica]: replica }
      report("votesMatched", counts.matches.get(replica) ?? 0, about)
      report("votesDissented", counts.dissents.get(replica) ?? 0, about)
    }
    report("waiting", counts.waiting, this.#attributes)
    report("unsent", counts.unsent, this.#attributes)
    // Clients may have different views of the margin. Report the lowest.
    const margins = [...this.#open].flatMap((partitionClient) => partitionClient.margin() ?? [])
    if (margins.length > 0) report("margin", Math.min(...margins), this.#attributes)
  }
}

const watched = new WeakMap<Meter, Map<string, PartitionClientTotals>>()

function watch(meter: Meter, partitionClient: WatchedClient): () => void {
  const byPartition = watched.get(meter) ?? new Map<string, PartitionClientTotals>()
  watched.set(meter, byPartition)
  const id = `${partitionClient.group}/${partitionClient.partition}`
  const partitionClients = byPartition.get(id) ?? new PartitionClientTotals(meter, partitionClient)
  byPartition.set(id, partitionClients)
  partitionClients.open(partitionClient)
  return () => {
    if (partitionClients.close(partitionClient) && byPartition.get(id) === partitionClients)
      byPartition.delete(id)
  }
}
