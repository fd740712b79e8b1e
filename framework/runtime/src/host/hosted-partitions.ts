import { invariant, type Partition } from "@lockstep/core"
import { notifyListener } from "../group/listener.ts"
import type { HostEvent } from "../reports/host-event.ts"
import type { LogStatus } from "../reports/replica-report.ts"
import { defaultActorBytesMax } from "../storage/memory-limits.ts"
import { HostEventLogger } from "../telemetry/logs/records.ts"
import { ReplicaMetrics } from "../telemetry/metrics/replica-metrics.ts"
import { FailoverTracer } from "../telemetry/traces/failover-tracer.ts"
import { ReplayTracer } from "../telemetry/traces/replay-tracer.ts"
import type { GroupHostOptions } from "./group-plan.ts"
import { ReplicaHost } from "./replica-host.ts"
import type { ReplicaSetup } from "./replica-parts.ts"
import { hideKeysInEvent } from "../reports/key-filter.ts"

export type PartitionSetup = Omit<ReplicaSetup, "times"> & { readonly options: GroupHostOptions }

/** The part of the setup that all partitions of a group share. */
export type GroupSetup = Omit<PartitionSetup, "partition" | "disk" | "seed">

interface HostedPartition {
  readonly replicaHost: ReplicaHost
  readonly metrics: ReplicaMetrics
  /** Sends an event to metrics, telemetry and the user's listener. */
  readonly onEvent: (event: HostEvent) => void
}

/** The partitions of one group that a replica runs now. */
export class HostedPartitions {
  readonly #hosted = new Map<number, HostedPartition>()
  /** The metrics of the partitions that have moved away. */
  readonly #retired = new Map<Partition, ReplicaMetrics>()
  readonly #onEvent: GroupHostOptions["onEvent"]
  readonly #logOf: (partition: Partition) => LogStatus | undefined

  constructor(onEvent: GroupHostOptions["onEvent"], logOf: (partition: Partition) => LogStatus | undefined) {
    this.#onEvent = onEvent
    this.#logOf = logOf
  }

  /** In the order of the partitions' numbers. */
  get all(): ReadonlyArray<ReplicaHost> {
    return Array.from(this.#hosted.values(), (one) => one.replicaHost).toSorted(
      (a, b) => a.partition - b.partition,
    )
  }

  get(partition: number): ReplicaHost | undefined {
    return this.#hosted.get(partition)?.replicaHost
  }

  /** Reports an event. One that concerns the whole replica is counted under the first partition, if there is one. */
  readonly report = (event: HostEvent): void => {
    const [first] = this.#hosted.values()
    const hosted = "partition" in event ? this.#hosted.get(event.partition) : first
    notifyListener(hosted?.onEvent ?? this.#onEvent, event)
  }

  /** Starts a partition. `expected` is the number of the group's partitions that share the replica's memory. */
  open(setup: PartitionSetup, expected: number): void {
    const { group, partition, replica, options } = setup
    invariant(!this.#hosted.has(partition), "a replica runs a partition once")
    const place = { group: group.group, partition, replica }
    const metrics = new ReplicaMetrics(place)
    const eventSinks = [new HostEventLogger(place), new ReplayTracer(place), new FailoverTracer(place)]
    const onEvent = metrics.countingListener((whole) => {
      const event = setup.showsKeys ? whole : hideKeysInEvent(whole)
      for (const one of eventSinks) one.event(event)
      this.#onEvent?.(event)
    })
    const actorBytesMax = options.actorBytesMax ?? defaultActorBytesMax(expected * options.groupCount)
    const { times } = metrics
    const replicaHost = new ReplicaHost({ ...setup, options: { ...options, actorBytesMax, onEvent }, times })
    this.#retired.get(partition)?.end()
    metrics.begin(replicaHost, () => this.#logOf(partition))
    this.#hosted.set(partition, { replicaHost, metrics, onEvent })
  }

  /** Stops a partition that has moved away, if it runs. */
  async remove(partition: Partition): Promise<void> {
    const hosted = this.#hosted.get(partition)
    this.#hosted.delete(partition)
    hosted?.metrics.retire()
    if (hosted !== undefined) this.#retired.set(partition, hosted.metrics)
    await hosted?.replicaHost.close(0)
  }

  /** Stops all partitions. Their last status stays readable. */
  async close(drainMs: number): Promise<void> {
    await Promise.all(this.all.map((replicaHost) => replicaHost.close(drainMs)))
    for (const { metrics } of this.#hosted.values()) metrics.end()
    for (const metrics of this.#retired.values()) metrics.end()
  }
}
