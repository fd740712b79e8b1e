import type {
  HaltReport,
  MessagingView,
  QuorumStatus,
  ReplicaRole,
  ReplicaStatus,
  ReplicationLag,
  TermStatus,
} from "@lockstep/replication"
import type { HostEvent } from "../../reports/host-event.ts"
import type { LogStatus } from "../../reports/replica-report.ts"
import { registerMetricCollector, type ReportMetricCallback, registeredMeter } from "./instruments.ts"
import { REPLICA_STATES, METRICS } from "./metrics.ts"
import { ATTRIBUTES } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"
import { ReplicaTimings } from "./replica-timings.ts"

type MetricAttributes = Readonly<Record<string, string | number>>

/** The properties of a running replica from which its metrics are read. */
interface WatchedReplica {
  readonly status: ReplicaStatus
  readonly live: boolean
  readonly pending: number
  readonly keptBytes: number | undefined
}

/**
 * Exports the metrics of one replica in one partition. Values are read from the replica's status at
 * collection time.
 */
export class ReplicaMetrics {
  readonly #attributes: MetricAttributes
  // Start every counter at 0, or a rate query would miss the first increment.
  readonly #events: Record<string, number> = { ...INITIAL_HOST_EVENT_COUNTS }
  readonly #rejoins: Record<HaltReport["reason"], number> = { ...INITIAL_REJOIN_COUNTS_BY_REASON }
  /**
   * Records the replica's duration histograms. Undefined if no OpenTelemetry meter provider is registered.
   */
  readonly times: ReplicaTimings | undefined
  /** The classes that have had a backlog. Their series go back to 0 instead of keeping the last value. */
  readonly #backlogged = new Set<string>()
  #collector: ((report: ReportMetricCallback) => void) | undefined
  #unregister: (() => void) | undefined

  constructor(location: ReplicaLocation) {
    this.#attributes = locationAttributes(location)
    this.times = ReplicaTimings.of(location)
  }

  /** Returns an event listener that counts each event and then forwards it to `listener`. */
  countingListener(listener: ((event: HostEvent) => void) | undefined): (event: HostEvent) => void {
    return (event) => {
      this.#events[event.event] = (this.#events[event.event] ?? 0) + 1
      if (event.event === "rejoining") this.#rejoins[event.reason]++
      listener?.(event)
    }
  }

  /** Starts reporting the replica's metrics. Does nothing if no meter provider is registered. */
  begin(replicaHost: WatchedReplica, log: () => LogStatus | undefined = () => undefined): void {
    const meter = registeredMeter()
    if (meter === undefined) return
    this.#collector = (report) => {
      this.#collect(report, replicaHost)
      this.#collectLog(report, log())
    }
    this.#unregister = registerMetricCollector(meter, this.#run)
  }

  readonly #run = (report: ReportMetricCallback): void => this.#collector?.(report)

  /**
   * Reports every gauge as 0 until `end()`, because the partition has moved away. An SDK would otherwise export each
   * last value forever.
   */
  retire(): void {
    const gauges: Array<Parameters<ReportMetricCallback>> = []
    this.#collector?.((key, _, attributes) => {
      if (METRICS[key].kind === "gauge") gauges.push([key, 0, attributes])
    })
    this.#collector = (report) => gauges.forEach((gauge) => report(...gauge))
  }

  end(): void {
    this.#unregister?.()
    this.#unregister = undefined
  }

  #collect(report: ReportMetricCallback, replicaHost: WatchedReplica): void {
    const { status } = replicaHost
    const attributes = this.#attributes
    report("applied", status.applied, attributes)
    report("executed", status.executed, attributes)
    report("repeated", status.repeated, attributes)
    report("malformed", status.malformed, attributes)
    report("actors", status.actors, attributes)
    report("resident", status.resident, attributes)
    report("sessions", status.sessions, attributes)
    report("checkpointStable", status.stable, attributes)
    report("checkpointDurable", status.durable, attributes)
    report("pending", replicaHost.pending, attributes)
    report("stuck", status.stuck === undefined ? 0 : 1, attributes)
    report("quarantinedMethods", status.quarantine?.(Date.now()).length ?? 0, attributes)
    this.#collectCheckpoints(report, replicaHost.keptBytes)
    const state = stateOf(replicaHost)
    for (const each of REPLICA_STATES)
      report("state", each === state ? 1 : 0, { ...attributes, [ATTRIBUTES.state]: each })
    for (const role of REPLICA_ROLES)
      report("role", role === status.role ? 1 : 0, { ...attributes, [ATTRIBUTES.role]: role })
    for (const [event, count] of Object.entries(this.#events))
      report("events", count, { ...attributes, [ATTRIBUTES.event]: event })
    for (const [reason, count] of Object.entries(this.#rejoins))
      report("rejoins", count, { ...attributes, [ATTRIBUTES.reason]: reason })
    for (const { caller, throttled } of status.rateLimits?.() ?? [])
      report("throttled", throttled, { ...attributes, [ATTRIBUTES.caller]: caller })
    if (status.term !== undefined) collectTerm(report, attributes, status.term)
    if (status.spread !== undefined) collectReplicationLag(report, attributes, status.spread())
    if (status.quorums !== undefined) collectQuorums(report, attributes, status.quorums())
    if (status.messaging !== undefined)
      collectMessaging(report, attributes, status.messaging(), this.#backlogged)
  }

  /** Reports the log's size and lost entries, as last read from the NATS servers. */
  #collectLog(report: ReportMetricCallback, log: LogStatus | undefined): void {
    if (log === undefined) return
    report("logSize", log.bytes, this.#attributes)
    if (log.bytesMax < Number.POSITIVE_INFINITY) report("logLimit", log.bytesMax, this.#attributes)
    for (const { server, missing } of log.copies)
      report("logMissing", missing, { ...this.#attributes, [ATTRIBUTES.server]: server })
  }

  /**
   * Reports three checkpoint metrics: the size of the checkpoint files, the total bytes written, and the time
   * since the last checkpoint was persisted.
   */
  #collectCheckpoints(report: ReportMetricCallback, bytes: number | undefined): void {
    if (bytes === undefined || this.times === undefined) return
    report("checkpointSize", bytes, this.#attributes)
    report("checkpointWritten", this.times.writtenBytes, this.#attributes)
    report("checkpointAge", this.times.checkpointAge, this.#attributes)
  }
}

function collectTerm(report: ReportMetricCallback, attributes: MetricAttributes, term: TermStatus): void {
  report("termNumber", term.term, attributes)
  report("termIsPrimary", term.isPrimary ? 1 : 0, attributes)
  report("termInSync", term.inSync.length, attributes)
  report("termAcknowledgements", term.acknowledgements, attributes)
  report("termCommitted", term.committed, attributes)
  report("termTruncated", term.truncated, attributes)
  report("termDegraded", term.degraded ? 1 : 0, attributes)
  report("termDegradedCommands", term.degradedCommands, attributes)
  if (term.margin !== undefined) report("termMargin", term.margin, attributes)
  report("termFailovers", term.failovers, attributes)
  report("termLossWindow", term.lossWindow, attributes)
  for (const [backup, lag] of term.lag) report("termLag", lag, { ...attributes, [ATTRIBUTES.backup]: backup })
}

function collectReplicationLag(
  report: ReportMetricCallback,
  attributes: MetricAttributes,
  { peers, repairedBytes, retained }: ReplicationLag,
): void {
  report("peerRepaired", repairedBytes, attributes)
  report("peerRetained", retained, attributes)
  for (const [peer, { records, ms }] of peers) {
    report("peerMissing", records, { ...attributes, [ATTRIBUTES.peer]: peer })
    report("peerLag", ms / 1000, { ...attributes, [ATTRIBUTES.peer]: peer })
  }
}

function collectQuorums(
  report: ReportMetricCallback,
  attributes: MetricAttributes,
  quorums: QuorumStatus,
): void {
  report("quorumStale", quorums.stale, attributes)
  report("quorumHints", quorums.hints, attributes)
  report("quorumForeign", quorums.foreign, attributes)
  report("quorumDiverged", quorums.divergedMs / 1000, attributes)
  report("quorumConverged", quorums.convergedMs / 1000, attributes)
  for (const [cause, count] of Object.entries(quorums.repaired))
    report("quorumRepaired", count, { ...attributes, [ATTRIBUTES.repair]: cause })
}

function collectMessaging(
  report: ReportMetricCallback,
  attributes: MetricAttributes,
  { outbox, relay, executed }: MessagingView,
  backlogged: Set<string>,
): void {
  const { limits } = outbox.settings
  const stalled = [...outbox.outbound.all()].filter(({ to }) => relay.isStalled(to))
  report("messagesExecuted", executed, attributes)
  report("backlog", outbox.backlog.bytes, attributes)
  report("backlogLimit", limits.partitionBacklogBytes, attributes)
  report("classBacklogLimit", limits.classBacklogBytes, attributes)
  report("timers", outbox.timers.size, attributes)
  report("deadLetters", outbox.deadLetterCount, attributes)
  report("runsOpen", outbox.runs.openCount, attributes)
  report("runsSuspended", outbox.runs.suspendedCount, attributes)
  report("channelsStalled", stalled.length, attributes)
  report("channelsPaused", outbox.isPaused ? 1 : 0, attributes)
  // A dead letter may name any class, so the number of series needs a limit.
  for (const [type] of outbox.backlog.classes) if (backlogged.size < CLASS_SERIES_MAX) backlogged.add(type)
  for (const type of backlogged)
    report("classBacklog", outbox.backlog.bytesOf(type), { ...attributes, [ATTRIBUTES.actorType]: type })
}

const CLASS_SERIES_MAX = 100

/**
 * Returns the value of the replica's `lockstep.state` metric attribute. If several states apply, returns the
 * most severe one.
 */
function stateOf({ status, live }: WatchedReplica): (typeof REPLICA_STATES)[number] {
  if (status.halted !== undefined) return "halted"
  if (!live) return "failed"
  if (status.waits !== undefined) return "waiting"
  if (status.onProbation) return "probation"
  return status.caughtUp ? "following" : "catching-up"
}

export const REPLICA_ROLES: ReadonlyArray<ReplicaRole> = ["voter", "standby", "unlisted"]

/**
 * Initial values (all 0) of the counters for the events that a replica reports. The type causes a compile
 * error if a new event is not listed here. A group that is not running has no partition to count its events.
 */
export const INITIAL_HOST_EVENT_COUNTS: Readonly<
  Record<Exclude<HostEvent["event"], "group-waits" | "group-joined" | "group-failed">, number>
> = {
  attached: 0,
  "caught-up": 0,
  "log-away": 0,
  "log-refuses": 0,
  "server-slow": 0,
  "server-well": 0,
  halted: 0,
  restored: 0,
  installed: 0,
  membership: 0,
  waits: 0,
  build: 0,
  reign: 0,
  "in-sync": 0,
  serves: 0,
  "journal-failed": 0,
  "journal-cut": 0,
  "disk-lost": 0,
  recovered: 0,
  "truncation-failed": 0,
  "log-filling": 0,
  "log-full": 0,
  "log-damaged": 0,
  "log-suspect": 0,
  rejoining: 0,
  trusted: 0,
  "put-aside": 0,
  "checkpoint-damaged": 0,
  "checkpoint-repaired": 0,
  "checkpoint-failed": 0,
  overwritten: 0,
  "large-actor": 0,
  "clock-ahead": 0,
  "outdated-replica": 0,
  "replica-slow": 0,
  "replica-well": 0,
  "lease-lengthened": 0,
  recomputing: 0,
  "state-disputed": 0,
  "dead-letter": 0,
  "channel-stalled": 0,
  "channel-resumed": 0,
  stuck: 0,
  skipped: 0,
  "actor-threw": 0,
  "actor-edited": 0,
  salvaged: 0,
  "actors-imported": 0,
  "effect-failed": 0,
  "actor-log": 0,
  forbidden: 0,
  "group-differs": 0,
  "partition-added": 0,
  "partition-removed": 0,
  "mode-warning": 0,
  "build-warning": 0,
  retired: 0,
  failed: 0,
}

/**
 * Initial values (all 0) of the counters for rejoins, by reason. In a rejoin, a replica discards its state
 * and rebuilds it.
 */
export const INITIAL_REJOIN_COUNTS_BY_REASON: Readonly<Record<HaltReport["reason"], number>> = {
  "log-recreated": 0,
  "log-gap": 0,
  "log-regression": 0,
  "log-rewritten": 0,
  "log-lost-tail": 0,
  "log-forked": 0,
  "state-diverged": 0,
  "store-damaged": 0,
  "wrong-build": 0,
  "other-setting": 0,
}
