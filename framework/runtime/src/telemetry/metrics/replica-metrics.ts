import type {
  HaltReport,
  QuorumStatus,
  ReplicaRole,
  ReplicaStatus,
  Spread,
  TermStatus,
} from "@lockstep/replication"
import type { HostEvent } from "../../host/events.ts"
import type { LogStatus } from "../../host/log-watch.ts"
import { observe, type Observe, registeredMeter } from "./instruments.ts"
import { REPLICA_STATES } from "./metrics.ts"
import { ATTRIBUTES } from "../names.ts"
import { aboutPlace, type Place } from "../place.ts"
import { ReplicaTimes } from "./replica-times.ts"

type About = Readonly<Record<string, string | number>>

/** The parts of a replica host that metrics are read from. */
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
  readonly #about: About
  // Start every counter at 0, or a rate query would miss the first increment.
  readonly #events: Record<HostEvent["event"], number> = { ...NO_EVENTS }
  readonly #rejoins: Record<HaltReport["reason"], number> = { ...NO_REJOINS }
  /** Undefined if no meter provider is registered. */
  readonly times: ReplicaTimes | undefined
  #end: (() => void) | undefined

  constructor(place: Place) {
    this.#about = aboutPlace(place)
    this.times = ReplicaTimes.of(place)
  }

  /** Returns an event listener that counts each event and then forwards it to `listener`. */
  hearing(listener: ((event: HostEvent) => void) | undefined): (event: HostEvent) => void {
    return (event) => {
      this.#events[event.event]++
      if (event.event === "rejoining") this.#rejoins[event.reason]++
      listener?.(event)
    }
  }

  /** Starts reporting the replica's metrics. Does nothing if no meter provider is registered. */
  begin(replicaHost: WatchedReplica, log: () => LogStatus | undefined = () => undefined): void {
    const meter = registeredMeter()
    if (meter === undefined) return
    this.#end = observe(meter, (tell) => {
      this.#tell(tell, replicaHost)
      this.#tellLog(tell, log())
    })
  }

  end(): void {
    this.#end?.()
    this.#end = undefined
  }

  #tell(tell: Observe, replicaHost: WatchedReplica): void {
    const { status } = replicaHost
    const about = this.#about
    tell("applied", status.applied, about)
    tell("executed", status.executed, about)
    tell("repeated", status.repeated, about)
    tell("malformed", status.malformed, about)
    tell("actors", status.actors, about)
    tell("resident", status.resident, about)
    tell("sessions", status.sessions, about)
    tell("checkpointStable", status.stable, about)
    tell("checkpointDurable", status.durable, about)
    tell("pending", replicaHost.pending, about)
    this.#tellKept(tell, replicaHost.keptBytes)
    const state = stateOf(replicaHost)
    for (const each of REPLICA_STATES)
      tell("state", each === state ? 1 : 0, { ...about, [ATTRIBUTES.state]: each })
    for (const role of ROLES)
      tell("role", role === status.role ? 1 : 0, { ...about, [ATTRIBUTES.role]: role })
    for (const [event, count] of Object.entries(this.#events))
      tell("events", count, { ...about, [ATTRIBUTES.event]: event })
    for (const [reason, count] of Object.entries(this.#rejoins))
      tell("rejoins", count, { ...about, [ATTRIBUTES.reason]: reason })
    if (status.term !== undefined) tellTerm(tell, about, status.term)
    if (status.spread !== undefined) tellSpread(tell, about, status.spread())
    if (status.quorums !== undefined) tellQuorums(tell, about, status.quorums())
  }

  /** Reports the log's size and lost entries, as last read from the NATS servers. */
  #tellLog(tell: Observe, log: LogStatus | undefined): void {
    if (log === undefined) return
    tell("logSize", log.bytes, this.#about)
    if (log.bytesMax < Number.POSITIVE_INFINITY) tell("logLimit", log.bytesMax, this.#about)
    for (const { server, missing } of log.copies)
      tell("logMissing", missing, { ...this.#about, [ATTRIBUTES.server]: server })
  }

  /** Reports the size, bytes written and age of the checkpoints on disk. */
  #tellKept(tell: Observe, bytes: number | undefined): void {
    if (bytes === undefined || this.times === undefined) return
    tell("checkpointSize", bytes, this.#about)
    tell("checkpointWritten", this.times.writtenBytes, this.#about)
    tell("checkpointAge", this.times.checkpointAge, this.#about)
  }
}

function tellTerm(tell: Observe, about: About, term: TermStatus): void {
  tell("termNumber", term.term, about)
  tell("termIsPrimary", term.isPrimary ? 1 : 0, about)
  tell("termInSync", term.inSync.length, about)
  tell("termAcknowledgements", term.acknowledgements, about)
  tell("termCommitted", term.committed, about)
  tell("termTruncated", term.truncated, about)
  tell("termDegraded", term.degraded ? 1 : 0, about)
  tell("termDegradedCommands", term.degradedCommands, about)
  if (term.margin !== undefined) tell("termMargin", term.margin, about)
  tell("termFailovers", term.failovers, about)
  tell("termLossWindow", term.lossWindow, about)
  for (const [backup, lag] of term.lag) tell("termLag", lag, { ...about, [ATTRIBUTES.backup]: backup })
}

function tellSpread(tell: Observe, about: About, { peers, repairedBytes, retained }: Spread): void {
  tell("peerRepaired", repairedBytes, about)
  tell("peerRetained", retained, about)
  for (const [peer, { records, ms }] of peers) {
    tell("peerMissing", records, { ...about, [ATTRIBUTES.peer]: peer })
    tell("peerLag", ms / 1000, { ...about, [ATTRIBUTES.peer]: peer })
  }
}

function tellQuorums(tell: Observe, about: About, quorums: QuorumStatus): void {
  tell("quorumStale", quorums.stale, about)
  tell("quorumHints", quorums.hints, about)
  tell("quorumForeign", quorums.foreign, about)
  tell("quorumDiverged", quorums.divergedMs / 1000, about)
  tell("quorumConverged", quorums.convergedMs / 1000, about)
  for (const [cause, count] of Object.entries(quorums.repaired))
    tell("quorumRepaired", count, { ...about, [ATTRIBUTES.repair]: cause })
}

/** Returns the most severe state that applies to the replica. */
function stateOf({ status, live }: WatchedReplica): (typeof REPLICA_STATES)[number] {
  if (status.halted !== undefined) return "halted"
  if (!live) return "failed"
  if (status.waits !== undefined) return "waiting"
  if (status.onProbation) return "probation"
  return status.caughtUp ? "following" : "catching-up"
}

export const ROLES: ReadonlyArray<ReplicaRole> = ["voter", "standby", "unlisted"]

/** A zero count for every host event. The type forces new events to be listed here. */
export const NO_EVENTS: Readonly<Record<HostEvent["event"], number>> = {
  attached: 0,
  "caught-up": 0,
  "log-away": 0,
  "log-refuses": 0,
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
  "checkpoint-failed": 0,
  overwritten: 0,
  "clock-ahead": 0,
  "actor-threw": 0,
  forbidden: 0,
  "group-differs": 0,
  "mode-warning": 0,
  "build-warning": 0,
  failed: 0,
}

/** A zero count for every reason a replica may rejoin. */
export const NO_REJOINS: Readonly<Record<HaltReport["reason"], number>> = {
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
