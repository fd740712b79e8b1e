import { FifoMap, type GroupName, type Partition } from "@lockstep/core"
import {
  type ClientOutput,
  type InSyncRemovalReason,
  type PrimaryLifecycleEvent,
  describeStuckCause,
} from "@lockstep/replication"
import { type Attributes, type Context, logs, ROOT_CONTEXT, SeverityNumber } from "@opentelemetry/api"
import type { HostEvent } from "../../reports/host-event.ts"
import { ATTRIBUTES, EVENTS, INSTRUMENTATION_SCOPE } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"
import { hideSecrets } from "../../reports/secrets.ts"

/**
 * Number of recent calls whose trace contexts are retained. A replica's disagreeing vote can arrive after the
 * call's result was decided, and the log record about that vote needs the call's trace context.
 */
const CONTEXTS_MAX = 128

/** The client protocol's report that one replica voted for a different result than the quorum. */
export type DissentingVoteReport = ClientOutput<never> & { readonly _tag: "Dissent" }

/**
 * Emits an OpenTelemetry log record whenever a replica votes for a different result than the quorum. If one
 * of the affected calls is traced, the record is attached to that call's trace.
 */
export class VoteMismatchLogger {
  readonly #attributes: Attributes
  /** Trace contexts of the most recent traced calls, by log position. */
  readonly #contexts = new FifoMap<Context>()
  #pending: Array<DissentingVoteReport> = []

  constructor({ group, partition }: { readonly group: GroupName; readonly partition: Partition }) {
    this.#attributes = { [ATTRIBUTES.group]: group, [ATTRIBUTES.partition]: partition }
  }

  /**
   * Remembers the trace context of a call whose result the replicas have agreed on. `seq` is the call's log
   * position.
   */
  decided(seq: number, context: Context): void {
    this.#contexts.set(seq, context)
    if (this.#contexts.size > CONTEXTS_MAX) this.#contexts.shift()
  }

  add(dissent: DissentingVoteReport): void {
    this.#pending.push(dissent)
  }

  /**
   * Emits a log record for each queued dissent, which is a vote that differed from the quorum's result. Call
   * this after the client has completed all calls of a batch.
   *
   * The callback `traceRetroactively` must create spans for the affected calls that were not sampled. It must
   * return the trace context of one of those calls.
   */
  flush(traceRetroactively: (dissent: DissentingVoteReport) => Context | undefined): void {
    if (this.#pending.length === 0) return
    const pending = this.#pending
    this.#pending = []
    for (const dissent of pending) {
      const { replica, seq, expected, actual } = dissent
      const retroactiveContext = traceRetroactively(dissent)
      logs.getLogger(INSTRUMENTATION_SCOPE).emit({
        eventName: EVENTS.dissent,
        severityNumber: SeverityNumber.WARN,
        severityText: "WARN",
        body: `Replica ${replica} returned a different result than the quorum at log position ${seq}`,
        attributes: {
          ...this.#attributes,
          [ATTRIBUTES.replica]: replica,
          [ATTRIBUTES.logSeq]: seq,
          [ATTRIBUTES.outputExpected]: expected,
          [ATTRIBUTES.outputActual]: actual,
        },
        context: this.#contexts.get(seq) ?? retroactiveContext ?? ROOT_CONTEXT,
      })
    }
  }
}

/** Emits OpenTelemetry log records for the replica events that operators need to see. */
export class HostEventLogger {
  readonly #attributes: Attributes
  /**
   * True if the latest event showed this replica to be a primary with reduced durability. Durability is
   * reduced when fewer backups acknowledge each write than the actor class requires.
   */
  #isDegraded = false

  constructor(location: ReplicaLocation) {
    this.#attributes = locationAttributes(location)
  }

  event(event: HostEvent): void {
    for (const { eventName, severityNumber, body, attributes } of hideSecrets(this.#recordsOf(event)))
      logs.getLogger(INSTRUMENTATION_SCOPE).emit({
        eventName,
        severityNumber,
        severityText: SeverityNumber[severityNumber],
        body,
        attributes: { ...this.#attributes, ...attributes },
        context: ROOT_CONTEXT,
      })
  }

  #recordsOf(event: HostEvent): ReadonlyArray<LogRecordFields> {
    switch (event.event) {
      case "reign":
        // Only the new primary logs the change, once. Backups, and replicas replaying the log, do not.
        return [
          ...(event.isPrimary ? successionRecordsOf(event) : []),
          ...this.#degraded(event.isPrimary && event.degraded, event),
        ]
      case "in-sync":
        return [...inSyncRecordsOf(event), ...this.#degraded(event.degraded, event)]
      case "dead-letter":
      case "channel-stalled":
      case "channel-resumed":
        return [messagingRecordOf(event)]
      default: // events about this replica alone
        return [recordOf(event) ?? []].flat()
    }
  }

  /**
   * Returns a log record if the primary has just become degraded or has just recovered. Degraded means that
   * fewer backups acknowledge writes than the class requires. If this replica has lost the primary role, the
   * degraded flag is cleared and no record is returned.
   */
  #degraded(
    isDegraded: boolean,
    event: HostEvent & { event: "reign" | "in-sync" },
  ): ReadonlyArray<LogRecordFields> {
    const wasDegraded = this.#isDegraded
    this.#isDegraded = isDegraded
    if (wasDegraded === isDegraded || (event.event === "reign" && !event.isPrimary)) return []
    const { term, inSync, acknowledgements } = event
    const attributes = { [ATTRIBUTES.epoch]: term, [ATTRIBUTES.inSync]: inSync.length }
    const body = `The primary now confirms a write to the caller once ${acknowledgements} backup(s) have stored the write`
    const { WARN, INFO } = SeverityNumber
    return [
      isDegraded
        ? {
            eventName: EVENTS.degraded,
            severityNumber: WARN,
            body: `${body}. Durability is reduced: the actor class is configured to require more backups. Check for backups that are down or lagging`,
            attributes,
          }
        : {
            eventName: EVENTS.restored,
            severityNumber: INFO,
            body: `${body}. Durability is restored: this is the number of backups that the actor class is configured to require`,
            attributes,
          },
    ]
  }
}

interface LogRecordFields {
  readonly eventName: string
  readonly severityNumber: SeverityNumber
  readonly body: string
  readonly attributes: Attributes
}

/** Returns the log records that a new primary emits after a failover or hand-over. */
function successionRecordsOf({
  cause,
  primary,
  before,
  term,
  lossWindow,
}: HostEvent & { event: "reign" }): ReadonlyArray<LogRecordFields> {
  const { WARN, INFO } = SeverityNumber
  const attributes = {
    [ATTRIBUTES.epoch]: term,
    [ATTRIBUTES.primaryBefore]: before,
    [ATTRIBUTES.lossWindow]: lossWindow,
  }
  const body = `Replica ${primary} became the primary for term ${term}`
  switch (cause) {
    case "first":
      return []
    case "hand-over":
      return [
        {
          eventName: EVENTS.handOver,
          severityNumber: INFO,
          body: `${body} after a hand-over from ${before}`,
          attributes,
        },
      ]
    case "failover": {
      const lost = `up to ${lossWindow} writes (journal records) that were already confirmed to callers may have been lost`
      return [
        {
          eventName: EVENTS.failover,
          severityNumber: WARN,
          body: `${body} after a failover from ${before}: ${lost}`,
          attributes,
        },
      ]
    }
  }
}

/** Returns one log record for each backup that joined or left the in-sync set. */
function inSyncRecordsOf({
  term,
  inSync,
  joined,
  left,
}: PrimaryLifecycleEvent & { event: "in-sync" }): ReadonlyArray<LogRecordFields> {
  const { WARN, INFO } = SeverityNumber
  const about = { [ATTRIBUTES.epoch]: term, [ATTRIBUTES.inSync]: inSync.length }
  return [
    ...left.map(({ replica, reason }) => ({
      eventName: EVENTS.outOfSync,
      severityNumber: PLANNED_DEPARTURES.has(reason) ? INFO : WARN,
      body: `Backup ${replica} left the in-sync set (the replicas that have every acknowledged write). Reason: ${reason}`,
      attributes: { ...about, [ATTRIBUTES.backup]: replica, [ATTRIBUTES.reason]: reason },
    })),
    ...joined.map((replica) => ({
      eventName: EVENTS.inSync,
      severityNumber: INFO,
      body: `Backup ${replica} has caught up with the primary and joined the in-sync set (the replicas that have every acknowledged write)`,
      attributes: { ...about, [ATTRIBUTES.backup]: replica },
    })),
  ]
}

/**
 * The intentional reasons for which a backup leaves the set of in-sync replicas. A departure for one of these
 * reasons is logged at INFO instead of WARN.
 */
const PLANNED_DEPARTURES: ReadonlySet<InSyncRemovalReason> = new Set(["leaving", "removed", "hand-over"])

function messagingRecordOf(
  event: HostEvent & { event: "dead-letter" | "channel-stalled" | "channel-resumed" },
): LogRecordFields {
  const { WARN, INFO } = SeverityNumber
  if (event.event === "dead-letter")
    return {
      eventName: EVENTS.deadLetter,
      severityNumber: WARN,
      body: `A message from ${event.sender} to ${event.target} has failed, and is kept as dead letter ${event.letter}. Use \`lockstep dead-letters\` to retry or drop it`,
      attributes: {
        [ATTRIBUTES.deadLetter]: event.letter,
        [ATTRIBUTES.messageSender]: event.sender,
        [ATTRIBUTES.messagingDestination]: event.target,
        [ATTRIBUTES.errorType]: event.code,
      },
    }
  const attributes = { [ATTRIBUTES.channel]: event.to }
  if (event.event === "channel-stalled")
    return { eventName: EVENTS.channelStalled, severityNumber: WARN, body: event.detail, attributes }
  const body = `The channel to ${event.to} delivers again`
  return { eventName: EVENTS.channelResumed, severityNumber: INFO, body, attributes }
}

function recordOf(event: HostEvent): LogRecordFields | undefined {
  const { ERROR, INFO } = SeverityNumber
  switch (event.event) {
    case "rejoining": {
      const eventName = event.reason === "state-diverged" ? EVENTS.diverged : EVENTS.quarantined
      const attributes = { [ATTRIBUTES.reason]: event.reason, [ATTRIBUTES.logSeq]: event.applied }
      return { eventName, severityNumber: ERROR, body: event.detail, attributes }
    }
    case "trusted":
      return {
        eventName: EVENTS.trusted,
        severityNumber: INFO,
        body: "This replica's results count towards the quorum again, because enough other replicas have confirmed that its rebuilt state matches their own",
        attributes: {},
      }
    case "stuck":
    case "skipped": {
      const { target, cause, seq } = event
      const skipped = `The group has skipped a call of ${target}, which has ${describeStuckCause(cause)}. Correct the method`
      return {
        eventName: EVENTS[event.event],
        severityNumber: ERROR,
        body: event.event === "stuck" ? event.error : skipped,
        attributes: { [ATTRIBUTES.reason]: cause, ...(seq !== undefined && { [ATTRIBUTES.logSeq]: seq }) },
      }
    }
    case "log-suspect":
    case "halted":
      return {
        eventName: event.event === "halted" ? EVENTS.halted : EVENTS.logIntegrity,
        severityNumber: ERROR,
        body: event.detail,
        attributes: { [ATTRIBUTES.reason]: event.reason, [ATTRIBUTES.logSeq]: event.applied },
      }
    default:
      return undefined // other events appear only in the replica's own log and in metrics
  }
}
