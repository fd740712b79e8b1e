// Every name that the library says to OpenTelemetry. Those of semantic conventions 1.45 first; what begins with `lockstep.` is ours. A test
// compares this list with the one in the docs.

/** Of the instrumentation itself. */
export const SCOPE = "lockstep"
/** Of instruments that never measure. */
export const PROBE_SCOPE = "lockstep/probe"

/** Attributes of spans, by what they are for. */
export const ATTRIBUTES = {
  rpcSystem: "rpc.system.name",
  rpcMethod: "rpc.method",
  errorType: "error.type",
  messagingSystem: "messaging.system",
  messagingOperation: "messaging.operation.name",
  messagingOperationType: "messaging.operation.type",
  messagingTemplate: "messaging.destination.template",
  messagingDestination: "messaging.destination.name",
  /** Which group of replicas. */
  group: "lockstep.group",
  /** With which build: its digest, shortened. */
  build: "lockstep.build",
  /** How its class is replicated: the folder of the mode. */
  mode: "lockstep.mode",
  partition: "lockstep.partition",
  /** Which actor: may be personal data, and is told where that is allowed. */
  actorKey: "lockstep.actor.key",
  /** How many equal votes decide. */
  quorumRequired: "lockstep.quorum.required",
  /** Whom a coordinator asked in one round, itself included; who had answered when that ended; who lacked something, and is given it. */
  quorumAsked: "lockstep.quorum.asked",
  quorumAnswered: "lockstep.quorum.answered",
  quorumRepaired: "lockstep.quorum.repaired",
  /** What led to a repair: `read`, `hint` or `anti-entropy`. */
  repair: "lockstep.repair",
  /** How many replicas have a vote. */
  replicas: "lockstep.replicas",
  /** Where it was executed: a position of the log, or of the primary's history. */
  logSeq: "lockstep.log.seq",
  votesMatch: "lockstep.votes.match",
  votesDissent: "lockstep.votes.dissent",
  votesMissing: "lockstep.votes.missing",
  /** What one replica's vote was to the decision: `match`, `dissent`, or `late`. */
  vote: "lockstep.vote",
  /** Digest of the bytes of the command's outcome: equal on replicas that agree. */
  outputDigest: "lockstep.output.digest",
  /** What was decided, and what a replica said instead: digests of the outcomes of a batch. */
  outputExpected: "lockstep.output.expected",
  outputActual: "lockstep.output.actual",
  /** Which replica executed it. */
  replica: "lockstep.replica",
  /** From the log's time of the entry to its execution, seconds. */
  applyLag: "lockstep.apply.lag",
  /** What a replica does at the moment: one of `REPLICA_STATES`. */
  state: "lockstep.state",
  role: "lockstep.role",
  /** One of the nats-servers that hold the log, by its name. */
  server: "lockstep.log.server",
  /** The name of a `HostEvent`. */
  event: "lockstep.event",
  /** Why a replica began anew, or halted: one of those of a `HaltReport`. Why a backup is counted on no more: a `Departure`. */
  reason: "lockstep.reason",
  /** What a replica executed once more when it started: after this position, up to that one, so many commands. */
  replayFrom: "lockstep.replay.from",
  replayTo: "lockstep.replay.to",
  replayCommands: "lockstep.replay.commands",
  /** Counts primaries. */
  epoch: "lockstep.epoch",
  /** How many acknowledged positions may be lost with the primary before, at most. */
  lossWindow: "lockstep.loss.window",
  /** One that follows a primary. */
  backup: "lockstep.backup",
  /** Another replica of the partition, where all take writes. */
  peer: "lockstep.peer",
  /** The class and the field whose value was dropped. */
  field: "lockstep.field",
  /** Who was the primary before. */
  primaryBefore: "lockstep.master.before",
  /** How many replicas are in sync, the primary included. */
  inSync: "lockstep.in_sync",
} as const

/** Names of spans. */
export const SPANS = {
  /** CLIENT: one call, from the caller's side. */
  call: (type: string, member: string): string => `${type}/${member}`,
  /** PRODUCER: until the call is handed to the log, or to the primary. */
  send: (destination: string): string => `send ${destination}`,
  /** INTERNAL: from the first vote to the decision. */
  vote: (type: string, member: string): string => `vote ${type}/${member}`,
  /** CONSUMER: one replica has got to the command. */
  process: (destination: string): string => `process ${destination}`,
  /** INTERNAL, and the root of its trace: a replica has started, and executes once more what it has missed, or forgotten. */
  replay: "replay",
  /** INTERNAL: the command runs. Spans of the actor's own hang below it. */
  apply: (type: string, member: string): string => `apply ${type}/${member}`,
  /** INTERNAL: what a command came to is on its way from the primary to one backup, until that has it on its disk. */
  replicate: "replicate",
  /** INTERNAL, and the root of its trace: an assignment of this replica is dropped for a concurrent one of a peer. */
  merge: "merge",
  /** INTERNAL: a coordinator reads, writes or writes back, until it has a quorum or gives up. */
  quorum: (kind: string): string => `quorum ${kind}`,
  /** INTERNAL, and the root of its trace: nobody is heard of as the primary, until another replica serves as one. */
  failover: "failover",
} as const

/** Names of log records: what happened, and somebody should know of. */
export const EVENTS = {
  /** WARN, in the trace of the call: a replica said something else than was decided. */
  dissent: "lockstep.vote.dissent",
  /** ERROR: its checkpoint is not that of f+1 others. It begins anew, on probation. */
  diverged: "lockstep.replica.diverged",
  /** ERROR: it begins anew, on probation, for another reason. */
  quarantined: "lockstep.replica.quarantined",
  /** INFO: it is over its probation. */
  trusted: "lockstep.replica.trusted",
  /** ERROR: it refuses to go on. */
  halted: "lockstep.replica.halted",
  /** ERROR: the log, as its server shows it, is not what it was. */
  logIntegrity: "lockstep.log.integrity",
  /** WARN: it is the primary, and the one before did not hand over. */
  failover: "lockstep.failover",
  /** INFO: it is the primary, because the one before named it. */
  handOver: "lockstep.hand_over",
  /** WARN, or INFO where it was meant to be: the primary counts on this backup no more. */
  outOfSync: "lockstep.backup.out_of_sync",
  /** INFO: it counts on this one from here on. */
  inSync: "lockstep.backup.in_sync",
  /** WARN: fewer replicas hold what is acknowledged than the class asks for. */
  degraded: "lockstep.replication.degraded",
  /** INFO: as many as it asks for, again. */
  restored: "lockstep.replication.restored",
  /** WARN, or ERROR where more replicas are wrong than the group can mask; in the trace of the call: too few votes were equal. */
  noQuorum: "lockstep.no_quorum",
} as const

/** Where commands are sent: one of these for each partition. */
export const DESTINATIONS = {
  log: "cmd.{group}.{partition}",
  replica: "ask.{group}.{partition}",
} as const

export const SYSTEM = "lockstep"
export const MESSAGING_SYSTEM = "nats"
