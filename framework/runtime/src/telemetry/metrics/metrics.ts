import { ATTRIBUTES } from "../names.ts"

/**
 * The definition of one OpenTelemetry metric. Units use UCUM notation: a unit in braces names what is
 * counted, and is not added to the Prometheus name.
 */
export interface MetricDefinition {
  readonly name: string
  /**
   * The type of OpenTelemetry instrument. Counters and gauges are read only when metrics are collected, so
   * they cost nothing between collections.
   */
  readonly kind: "histogram" | "counter" | "gauge"
  readonly unit: string
  readonly meaning: string
  /** Attribute names. Must not include actor keys or call ids, whose cardinality is unbounded. */
  readonly attributes: ReadonlyArray<string>
}

const { rpcSystem, rpcMethod, errorType, group, partition, replica } = ATTRIBUTES
const CLIENT = [group, partition]
const REPLICA = [group, partition, replica]

/** All metrics that Lockstep exports. Tests check this table against the docs, dashboards and alerts. */
export const METRICS = {
  callDuration: {
    name: "rpc.client.call.duration",
    kind: "histogram",
    unit: "s",
    meaning: "Time from making a call until it returns or fails.",
    attributes: [rpcSystem, rpcMethod, group, errorType],
  },
  serverDuration: {
    name: "rpc.server.call.duration",
    kind: "histogram",
    unit: "s",
    meaning:
      "Time one replica takes to execute a command. Measures the first 2,000 commands per second in each partition.",
    attributes: [rpcSystem, rpcMethod, ...REPLICA, errorType],
  },
  voteDuration: {
    name: "lockstep.client.vote.duration",
    kind: "histogram",
    unit: "s",
    meaning: "Time from the first replica's vote on a batch of commands until a quorum of votes agree.",
    attributes: CLIENT,
  },
  appendDuration: {
    name: "lockstep.client.append.duration",
    kind: "histogram",
    unit: "s",
    meaning: "Time from sending a batch until the log acknowledges it.",
    attributes: CLIENT,
  },
  waiting: {
    name: "lockstep.client.commands.waiting",
    kind: "gauge",
    unit: "{command}",
    meaning: "Commands awaiting a result, including those not yet sent.",
    attributes: CLIENT,
  },
  unsent: {
    name: "lockstep.client.batches.unsent",
    kind: "gauge",
    unit: "{batch}",
    meaning: "Batches of commands that the client has not yet sent.",
    attributes: CLIENT,
  },
  margin: {
    name: "lockstep.client.margin",
    kind: "gauge",
    unit: "{replica}",
    meaning: "Number of additional voters that can fail before calls lose their quorum.",
    attributes: CLIENT,
  },
  batches: {
    name: "lockstep.client.batches",
    kind: "counter",
    unit: "{batch}",
    meaning: "Batches sent by this process.",
    attributes: CLIENT,
  },
  commands: {
    name: "lockstep.client.commands",
    kind: "counter",
    unit: "{command}",
    meaning: "Commands sent by this process.",
    attributes: CLIENT,
  },
  votesMatched: {
    name: "lockstep.client.votes.matched",
    kind: "counter",
    unit: "{vote}",
    meaning:
      "Votes (results) from this replica that matched the quorum's result. In primary-backup mode, counts all its replies.",
    attributes: REPLICA,
  },
  votesDissented: {
    name: "lockstep.client.votes.dissented",
    kind: "counter",
    unit: "{vote}",
    meaning: "Votes (results) from this replica that differed from the result that the quorum agreed on.",
    attributes: REPLICA,
  },
  votesStrange: {
    name: "lockstep.client.votes.strange",
    kind: "counter",
    unit: "{vote}",
    meaning:
      "Votes ignored because they were malformed, or came from a non-voter, another membership epoch or another group.",
    attributes: CLIENT,
  },
  appendsRepeated: {
    name: "lockstep.client.appends.repeated",
    kind: "counter",
    unit: "{batch}",
    meaning: "Batches of commands that the client sent again.",
    attributes: CLIENT,
  },
  votesAsked: {
    name: "lockstep.client.votes.asked",
    kind: "counter",
    unit: "{request}",
    meaning: "Requests the client sent to replicas for missing votes or replies.",
    attributes: CLIENT,
  },
  state: {
    name: "lockstep.replica.state",
    kind: "gauge",
    unit: "{state}",
    meaning:
      "The replica's state: 1 for the series whose state attribute is the current state, 0 for the others.",
    attributes: [...REPLICA, ATTRIBUTES.state],
  },
  role: {
    name: "lockstep.replica.role",
    kind: "gauge",
    unit: "{role}",
    meaning:
      "The replica's role: 1 for the series whose role attribute is the current role, 0 for the others.",
    attributes: [...REPLICA, ATTRIBUTES.role],
  },
  applied: {
    name: "lockstep.replica.applied",
    kind: "gauge",
    unit: "{position}",
    meaning: "Sequence number of the last entry that the replica has executed.",
    attributes: REPLICA,
  },
  pending: {
    name: "lockstep.replica.pending",
    kind: "gauge",
    unit: "{entry}",
    meaning: "Log entries that the replica has not yet received.",
    attributes: REPLICA,
  },
  logSize: {
    name: "lockstep.log.size",
    kind: "gauge",
    unit: "By",
    meaning: "Size of the log on each NATS server. Up to 30 seconds old.",
    attributes: REPLICA,
  },
  logLimit: {
    name: "lockstep.log.limit",
    kind: "gauge",
    unit: "By",
    meaning: "Log size at which calls are rejected. Absent if the log has no limit.",
    attributes: REPLICA,
  },
  logMissing: {
    name: "lockstep.log.missing",
    kind: "gauge",
    unit: "{entry}",
    meaning: "Minimum number of entries known to be missing from one NATS server's copy of the log.",
    attributes: [...REPLICA, ATTRIBUTES.server],
  },
  applyDuration: {
    name: "lockstep.replica.apply.duration",
    kind: "histogram",
    unit: "s",
    meaning: "Time from receiving log entries until their replies are sent.",
    attributes: REPLICA,
  },
  applyLag: {
    name: "lockstep.replica.apply.lag",
    kind: "histogram",
    unit: "s",
    meaning: "Time from an entry's log timestamp until the replica has executed it. Affected by clock skew.",
    attributes: REPLICA,
  },
  executed: {
    name: "lockstep.replica.commands",
    kind: "counter",
    unit: "{command}",
    meaning: "Commands that the replica has executed since it started or last reset its state.",
    attributes: REPLICA,
  },
  repeated: {
    name: "lockstep.replica.batches.repeated",
    kind: "counter",
    unit: "{batch}",
    meaning:
      "Duplicate batches of commands that the replica answered with stored results instead of executing them again.",
    attributes: REPLICA,
  },
  malformed: {
    name: "lockstep.replica.malformed",
    kind: "counter",
    unit: "{message}",
    meaning: "Malformed log entries and messages received by the replica.",
    attributes: REPLICA,
  },
  actors: {
    name: "lockstep.replica.actors",
    kind: "gauge",
    unit: "{actor}",
    meaning: "Actors stored on the replica, whether or not they are in memory.",
    attributes: REPLICA,
  },
  resident: {
    name: "lockstep.replica.actors.resident",
    kind: "gauge",
    unit: "{actor}",
    meaning: "Actors loaded in memory.",
    attributes: REPLICA,
  },
  sessions: {
    name: "lockstep.replica.sessions",
    kind: "gauge",
    unit: "{session}",
    meaning: "Client sessions that the replica tracks in order to detect duplicate commands.",
    attributes: REPLICA,
  },
  checkpointStable: {
    name: "lockstep.replica.checkpoint.stable",
    kind: "gauge",
    unit: "{position}",
    meaning:
      "Log position of the latest checkpoint that f+1 replicas agree on (f is the number of faults tolerated).",
    attributes: REPLICA,
  },
  checkpointDurable: {
    name: "lockstep.replica.checkpoint.durable",
    kind: "gauge",
    unit: "{position}",
    meaning:
      "Log position of the latest checkpoint that f+1 replicas have on disk (f is the number of faults tolerated).",
    attributes: REPLICA,
  },
  checkpointDuration: {
    name: "lockstep.replica.checkpoint.duration",
    kind: "histogram",
    unit: "s",
    meaning: "Time from starting to write a checkpoint until it is on disk.",
    attributes: REPLICA,
  },
  checkpointWritten: {
    name: "lockstep.replica.checkpoint.written",
    kind: "counter",
    unit: "By",
    meaning: "Bytes written for checkpoints (headers and changed rows).",
    attributes: REPLICA,
  },
  checkpointSize: {
    name: "lockstep.replica.checkpoint.size",
    kind: "gauge",
    unit: "By",
    meaning: "Total size of the replica's checkpoint files.",
    attributes: REPLICA,
  },
  checkpointAge: {
    name: "lockstep.replica.checkpoint.age",
    kind: "gauge",
    unit: "s",
    meaning:
      "Time since the replica last persisted a checkpoint, or since it started if it has persisted none.",
    attributes: REPLICA,
  },
  events: {
    name: "lockstep.replica.events",
    kind: "counter",
    unit: "{event}",
    meaning: "Operational events that the replica has reported, labelled with the event name.",
    attributes: [...REPLICA, ATTRIBUTES.event],
  },
  rejoins: {
    name: "lockstep.replica.rejoins",
    kind: "counter",
    unit: "{rejoin}",
    meaning:
      "Times the replica discarded its state and rejoined the group, after detecting a corrupt state or log.",
    attributes: [...REPLICA, ATTRIBUTES.reason],
  },
  termNumber: {
    name: "lockstep.reign.epoch",
    kind: "gauge",
    unit: "{reign}",
    meaning:
      "Number of the current term (one primary's time in office). Increases by one with each failover or hand-over.",
    attributes: REPLICA,
  },
  termFailovers: {
    name: "lockstep.reign.failovers",
    kind: "counter",
    unit: "{failover}",
    meaning: "Failovers that this replica has observed since it started.",
    attributes: REPLICA,
  },
  termIsPrimary: {
    name: "lockstep.reign.master",
    kind: "gauge",
    unit: "{master}",
    meaning: "1 if the replica is the primary, otherwise 0.",
    attributes: REPLICA,
  },
  termInSync: {
    name: "lockstep.reign.in_sync",
    kind: "gauge",
    unit: "{replica}",
    meaning: "Replicas that hold every acknowledged write, including the primary.",
    attributes: REPLICA,
  },
  termAcknowledgements: {
    name: "lockstep.reign.acknowledgements",
    kind: "gauge",
    unit: "{replica}",
    meaning: "Backups that must hold a write before it is acknowledged.",
    attributes: REPLICA,
  },
  termCommitted: {
    name: "lockstep.reign.committed",
    kind: "gauge",
    unit: "{position}",
    meaning: "Sequence number of the last acknowledged journal record, as far as this replica knows.",
    attributes: REPLICA,
  },
  termMargin: {
    name: "lockstep.reign.margin",
    kind: "gauge",
    unit: "{replica}",
    meaning:
      "Number of additional replicas that can fail before writes are rejected. Reported by the primary only.",
    attributes: REPLICA,
  },
  termLag: {
    name: "lockstep.reign.lag",
    kind: "gauge",
    unit: "{position}",
    meaning:
      "Number of journal records by which an in-sync backup lags behind the primary. Reported by the primary only.",
    attributes: [...REPLICA, ATTRIBUTES.backup],
  },
  termTruncated: {
    name: "lockstep.reign.truncated",
    kind: "counter",
    unit: "{position}",
    meaning:
      "Journal records that the replica discarded after a failover because the new primary does not have them.",
    attributes: REPLICA,
  },
  termDegraded: {
    name: "lockstep.reign.degraded",
    kind: "gauge",
    unit: "{state}",
    meaning: "1 while fewer backups acknowledge writes than the class requires, otherwise 0.",
    attributes: REPLICA,
  },
  termDegradedCommands: {
    name: "lockstep.reign.commands.degraded",
    kind: "counter",
    unit: "{command}",
    meaning: "Commands acknowledged with fewer backups than the class requires.",
    attributes: REPLICA,
  },
  peerLag: {
    name: "lockstep.peer.lag",
    kind: "gauge",
    unit: "s",
    meaning: "Age of the oldest write that this replica has and the peer is missing. Affected by clock skew.",
    attributes: [...REPLICA, ATTRIBUTES.peer],
  },
  peerMissing: {
    name: "lockstep.peer.missing",
    kind: "gauge",
    unit: "{record}",
    meaning: "Number of write records that this replica has and the peer replica has not yet received.",
    attributes: [...REPLICA, ATTRIBUTES.peer],
  },
  peerRepaired: {
    name: "lockstep.peer.repaired",
    kind: "counter",
    unit: "By",
    meaning: "Bytes of writes that this replica resent to other replicas that had missed them.",
    attributes: REPLICA,
  },
  peerRetained: {
    name: "lockstep.peer.retained",
    kind: "gauge",
    unit: "{record}",
    meaning:
      "Write records, including deletions, that this replica retains because other replicas may still need them.",
    attributes: REPLICA,
  },
  quorumStale: {
    name: "lockstep.quorum.stale",
    kind: "counter",
    unit: "{copy}",
    meaning: "Stale actor copies found by quorum reads.",
    attributes: REPLICA,
  },
  quorumRepaired: {
    name: "lockstep.quorum.repairs",
    kind: "counter",
    unit: "{copy}",
    meaning:
      "Outdated copies of actors that were brought up to date, labelled with the mechanism that repaired them.",
    attributes: [...REPLICA, ATTRIBUTES.repair],
  },
  quorumHints: {
    name: "lockstep.quorum.hints",
    kind: "gauge",
    unit: "{hint}",
    meaning:
      "Leaderless mode: hints (reminders to deliver a write to a replica that missed it) that this replica stores.",
    attributes: REPLICA,
  },
  quorumForeign: {
    name: "lockstep.quorum.foreign",
    kind: "gauge",
    unit: "{actor}",
    meaning: "Leaderless mode: actors that this replica stores although they are assigned to other replicas.",
    attributes: REPLICA,
  },
  quorumDiverged: {
    name: "lockstep.quorum.divergence",
    kind: "gauge",
    unit: "s",
    meaning:
      "Leaderless mode: age of the oldest write still waiting for delivery to a replica that missed it.",
    attributes: REPLICA,
  },
  quorumConverged: {
    name: "lockstep.quorum.convergence",
    kind: "gauge",
    unit: "s",
    meaning:
      "Leaderless mode: time that the latest delivery of missed writes to a replica took, from miss to catch-up.",
    attributes: REPLICA,
  },
  termLossWindow: {
    name: "lockstep.reign.loss_window",
    kind: "gauge",
    unit: "{position}",
    meaning: "Maximum number of acknowledged journal records that the last failover may have lost.",
    attributes: REPLICA,
  },
} as const satisfies Readonly<Record<string, MetricDefinition>>

/** The values of the `lockstep.state` attribute, from most to least severe. */
export const REPLICA_STATES = [
  /** Stopped by an invariant violation. */
  "failed",
  "halted",
  /** Paused because the next log entries require a different build. */
  "waiting",
  /**
   * The replica is rebuilding its state. It executes commands, but does not vote until its peers confirm that
   * state.
   */
  "probation",
  "catching-up",
  "following",
] as const
