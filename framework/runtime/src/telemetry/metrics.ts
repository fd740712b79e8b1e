import { ATTRIBUTES } from "./names.ts"

/** One metric. Units are UCUM, as OpenTelemetry wants them: what is in braces is counted, and is no part of a name in Prometheus. */
export interface Metric {
  readonly name: string
  /** All but histograms are observed when they are collected, and cost nothing before. */
  readonly kind: "histogram" | "counter" | "gauge"
  readonly unit: string
  readonly meaning: string
  /** Never the key of an actor, nor the id of a call: these have no end. */
  readonly attributes: ReadonlyArray<string>
}

const { rpcSystem, rpcMethod, errorType, group, partition, replica } = ATTRIBUTES
const CLIENT = [group, partition]
const REPLICA = [group, partition, replica]

/** Every metric of the library. A test compares this table with the one in the docs, and with what dashboards and alerts ask for. */
export const METRICS = {
  callDuration: {
    name: "rpc.client.call.duration",
    kind: "histogram",
    unit: "s",
    meaning: "from a call to its answer or error",
    attributes: [rpcSystem, rpcMethod, group, errorType],
  },
  serverDuration: {
    name: "rpc.server.call.duration",
    kind: "histogram",
    unit: "s",
    meaning: "one replica's execution of a command; the first 2,000 of a second in each partition",
    attributes: [rpcSystem, rpcMethod, ...REPLICA, errorType],
  },
  voteDuration: {
    name: "lockstep.client.vote.duration",
    kind: "histogram",
    unit: "s",
    meaning: "from the first vote to the decision of a batch",
    attributes: CLIENT,
  },
  appendDuration: {
    name: "lockstep.client.append.duration",
    kind: "histogram",
    unit: "s",
    meaning: "from sending a batch until the log has it",
    attributes: CLIENT,
  },
  waiting: {
    name: "lockstep.client.commands.waiting",
    kind: "gauge",
    unit: "{command}",
    meaning: "commands without an answer, unsent ones included",
    attributes: CLIENT,
  },
  unsent: {
    name: "lockstep.client.batches.unsent",
    kind: "gauge",
    unit: "{batch}",
    meaning: "batches that are not sent yet",
    attributes: CLIENT,
  },
  margin: {
    name: "lockstep.client.margin",
    kind: "gauge",
    unit: "{replica}",
    meaning: "how many more voters may fail before decisions lack votes",
    attributes: CLIENT,
  },
  batches: {
    name: "lockstep.client.batches",
    kind: "counter",
    unit: "{batch}",
    meaning: "batches sent by this process",
    attributes: CLIENT,
  },
  commands: {
    name: "lockstep.client.commands",
    kind: "counter",
    unit: "{command}",
    meaning: "commands sent by this process",
    attributes: CLIENT,
  },
  votesMatched: {
    name: "lockstep.client.votes.matched",
    kind: "counter",
    unit: "{vote}",
    meaning: "this replica's votes that equal the decision; with a primary, its answers",
    attributes: REPLICA,
  },
  votesDissented: {
    name: "lockstep.client.votes.dissented",
    kind: "counter",
    unit: "{vote}",
    meaning: "this replica's votes that differ from the decision",
    attributes: REPLICA,
  },
  votesStrange: {
    name: "lockstep.client.votes.strange",
    kind: "counter",
    unit: "{vote}",
    meaning: "votes that do not count: no voter, another epoch or group, or malformed",
    attributes: CLIENT,
  },
  appendsRepeated: {
    name: "lockstep.client.appends.repeated",
    kind: "counter",
    unit: "{batch}",
    meaning: "batches sent again",
    attributes: CLIENT,
  },
  votesAsked: {
    name: "lockstep.client.votes.asked",
    kind: "counter",
    unit: "{request}",
    meaning: "requests for missing votes or answers",
    attributes: CLIENT,
  },
  state: {
    name: "lockstep.replica.state",
    kind: "gauge",
    unit: "{state}",
    meaning: "1 for the replica's state, 0 for each other",
    attributes: [...REPLICA, ATTRIBUTES.state],
  },
  role: {
    name: "lockstep.replica.role",
    kind: "gauge",
    unit: "{role}",
    meaning: "1 for the replica's role, 0 for each other",
    attributes: [...REPLICA, ATTRIBUTES.role],
  },
  applied: {
    name: "lockstep.replica.applied",
    kind: "gauge",
    unit: "{position}",
    meaning: "the last executed position",
    attributes: REPLICA,
  },
  pending: {
    name: "lockstep.replica.pending",
    kind: "gauge",
    unit: "{entry}",
    meaning: "entries of the log that are still to come",
    attributes: REPLICA,
  },
  logSize: {
    name: "lockstep.log.size",
    kind: "gauge",
    unit: "By",
    meaning: "bytes of the log on each server, as of the last half minute",
    attributes: REPLICA,
  },
  logLimit: {
    name: "lockstep.log.limit",
    kind: "gauge",
    unit: "By",
    meaning: "bytes that the log may take before calls are refused; absent without a bound",
    attributes: REPLICA,
  },
  logMissing: {
    name: "lockstep.log.missing",
    kind: "gauge",
    unit: "{entry}",
    meaning: "entries that a server's copy of the log has lost, at least",
    attributes: [...REPLICA, ATTRIBUTES.server],
  },
  applyDuration: {
    name: "lockstep.replica.apply.duration",
    kind: "histogram",
    unit: "s",
    meaning: "from the delivery of entries until their answers are sent",
    attributes: REPLICA,
  },
  applyLag: {
    name: "lockstep.replica.apply.lag",
    kind: "histogram",
    unit: "s",
    meaning: "from the log's time of an entry until the replica is done with it; two clocks",
    attributes: REPLICA,
  },
  executed: {
    name: "lockstep.replica.commands",
    kind: "counter",
    unit: "{command}",
    meaning: "commands executed since the replica began, or began anew",
    attributes: REPLICA,
  },
  repeated: {
    name: "lockstep.replica.batches.repeated",
    kind: "counter",
    unit: "{batch}",
    meaning: "repeated batches, answered from the session table",
    attributes: REPLICA,
  },
  malformed: {
    name: "lockstep.replica.malformed",
    kind: "counter",
    unit: "{message}",
    meaning: "malformed entries and messages",
    attributes: REPLICA,
  },
  actors: {
    name: "lockstep.replica.actors",
    kind: "gauge",
    unit: "{actor}",
    meaning: "actors",
    attributes: REPLICA,
  },
  resident: {
    name: "lockstep.replica.actors.resident",
    kind: "gauge",
    unit: "{actor}",
    meaning: "actors in memory",
    attributes: REPLICA,
  },
  sessions: {
    name: "lockstep.replica.sessions",
    kind: "gauge",
    unit: "{session}",
    meaning: "sessions of clients",
    attributes: REPLICA,
  },
  checkpointStable: {
    name: "lockstep.replica.checkpoint.stable",
    kind: "gauge",
    unit: "{position}",
    meaning: "the last checkpoint that f+1 replicas agree on",
    attributes: REPLICA,
  },
  checkpointDurable: {
    name: "lockstep.replica.checkpoint.durable",
    kind: "gauge",
    unit: "{position}",
    meaning: "the last checkpoint that f+1 replicas have on disk",
    attributes: REPLICA,
  },
  checkpointDuration: {
    name: "lockstep.replica.checkpoint.duration",
    kind: "histogram",
    unit: "s",
    meaning: "from the first write of a checkpoint until it is on disk",
    attributes: REPLICA,
  },
  checkpointWritten: {
    name: "lockstep.replica.checkpoint.written",
    kind: "counter",
    unit: "By",
    meaning: "bytes written for checkpoints: headers and changed rows",
    attributes: REPLICA,
  },
  checkpointSize: {
    name: "lockstep.replica.checkpoint.size",
    kind: "gauge",
    unit: "By",
    meaning: "size of the checkpoint files",
    attributes: REPLICA,
  },
  checkpointAge: {
    name: "lockstep.replica.checkpoint.age",
    kind: "gauge",
    unit: "s",
    meaning: "time since the last checkpoint on disk, or since the start",
    attributes: REPLICA,
  },
  events: {
    name: "lockstep.replica.events",
    kind: "counter",
    unit: "{event}",
    meaning: "events for the operator, by name",
    attributes: [...REPLICA, ATTRIBUTES.event],
  },
  rejoins: {
    name: "lockstep.replica.rejoins",
    kind: "counter",
    unit: "{rejoin}",
    meaning: "times that the replica, or its log, was wrong and it began anew",
    attributes: [...REPLICA, ATTRIBUTES.reason],
  },
  termNumber: {
    name: "lockstep.reign.epoch",
    kind: "gauge",
    unit: "{reign}",
    meaning: "primaries so far: each failover and hand-over adds one",
    attributes: REPLICA,
  },
  termFailovers: {
    name: "lockstep.reign.failovers",
    kind: "counter",
    unit: "{failover}",
    meaning: "failovers that this replica has seen since it began",
    attributes: REPLICA,
  },
  termIsPrimary: {
    name: "lockstep.reign.master",
    kind: "gauge",
    unit: "{master}",
    meaning: "1 if the replica is the primary, otherwise 0",
    attributes: REPLICA,
  },
  termInSync: {
    name: "lockstep.reign.in_sync",
    kind: "gauge",
    unit: "{replica}",
    meaning: "replicas that hold everything acknowledged, the primary included",
    attributes: REPLICA,
  },
  termAcknowledgements: {
    name: "lockstep.reign.acknowledgements",
    kind: "gauge",
    unit: "{replica}",
    meaning: "backups that must hold a write before it is acknowledged",
    attributes: REPLICA,
  },
  termCommitted: {
    name: "lockstep.reign.committed",
    kind: "gauge",
    unit: "{position}",
    meaning: "the last acknowledged position that the replica knows",
    attributes: REPLICA,
  },
  termMargin: {
    name: "lockstep.reign.margin",
    kind: "gauge",
    unit: "{replica}",
    meaning: "how many more replicas may fail before writes are refused; from the primary only",
    attributes: REPLICA,
  },
  termLag: {
    name: "lockstep.reign.lag",
    kind: "gauge",
    unit: "{position}",
    meaning: "how far an in-sync backup is behind; from the primary only",
    attributes: [...REPLICA, ATTRIBUTES.backup],
  },
  termTruncated: {
    name: "lockstep.reign.truncated",
    kind: "counter",
    unit: "{position}",
    meaning: "positions that the replica discarded because a later primary lacks them",
    attributes: REPLICA,
  },
  termDegraded: {
    name: "lockstep.reign.degraded",
    kind: "gauge",
    unit: "{state}",
    meaning: "1 while fewer backups acknowledge than the class asks for, otherwise 0",
    attributes: REPLICA,
  },
  termDegradedCommands: {
    name: "lockstep.reign.commands.degraded",
    kind: "counter",
    unit: "{command}",
    meaning: "commands acknowledged while degraded",
    attributes: REPLICA,
  },
  peerLag: {
    name: "lockstep.peer.lag",
    kind: "gauge",
    unit: "s",
    meaning: "age of the oldest write that the replica has and a peer lacks; two clocks",
    attributes: [...REPLICA, ATTRIBUTES.peer],
  },
  peerMissing: {
    name: "lockstep.peer.missing",
    kind: "gauge",
    unit: "{record}",
    meaning: "records that the replica has and a peer lacks",
    attributes: [...REPLICA, ATTRIBUTES.peer],
  },
  peerRepaired: {
    name: "lockstep.peer.repaired",
    kind: "counter",
    unit: "By",
    meaning: "bytes of records that peers had missed and the replica sent again",
    attributes: REPLICA,
  },
  peerRetained: {
    name: "lockstep.peer.retained",
    kind: "gauge",
    unit: "{record}",
    meaning: "records kept for peers, removals included: there are no other tombstones",
    attributes: REPLICA,
  },
  termLossWindow: {
    name: "lockstep.reign.loss_window",
    kind: "gauge",
    unit: "{position}",
    meaning: "how many acknowledged positions the last failover may have lost, at most",
    attributes: REPLICA,
  },
} as const satisfies Readonly<Record<string, Metric>>

/** What a replica can be doing. */
export const REPLICA_STATES = [
  /** A broken invariant has stopped it. */
  "failed",
  "halted",
  /** Another build executes what follows. */
  "waiting",
  /** It executes, and does not vote. */
  "probation",
  "catching-up",
  "following",
] as const
