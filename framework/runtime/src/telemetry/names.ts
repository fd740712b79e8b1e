// All names that Lockstep reports to OpenTelemetry. Names starting with `lockstep.` are our own; the others
// follow semantic conventions 1.45. A test checks these lists against the docs.

/** The OpenTelemetry instrumentation scope of Lockstep's tracer, meter and logger. */
export const INSTRUMENTATION_SCOPE = "lockstep"
/**
 * The OpenTelemetry instrumentation scope of dummy metric instruments that never record a value. Lockstep
 * creates them only to obtain the SDK's instrument classes, whose methods it wraps so that commands may call
 * them.
 */
export const DUMMY_INSTRUMENTATION_SCOPE = "lockstep/probe"

/** Attribute names for spans, metrics and log records. */
export const ATTRIBUTES = {
  rpcSystem: "rpc.system.name",
  rpcMethod: "rpc.method",
  errorType: "error.type",
  messagingSystem: "messaging.system",
  messagingOperation: "messaging.operation.name",
  messagingOperationType: "messaging.operation.type",
  messagingTemplate: "messaging.destination.template",
  messagingDestination: "messaging.destination.name",
  /** The name of the replica group. */
  group: "lockstep.group",
  /** The shortened digest of the replica's build. */
  build: "lockstep.build",
  /** The replication mode of the actor's class, such as `state-machine`. */
  mode: "lockstep.mode",
  partition: "lockstep.partition",
  /** The actor's key. May be personal data, so it is recorded only if `traceKeys` is enabled. */
  actorKey: "lockstep.actor.key",
  /** The number of matching votes or replies required for a quorum. */
  quorumRequired: "lockstep.quorum.required",
  /**
   * The replicas that the coordinating replica contacted in one quorum read or write in `leaderless` mode,
   * including itself. The next two attributes list the replicas that replied in time, and the replicas that
   * were found stale and repaired.
   */
  quorumAsked: "lockstep.quorum.asked",
  quorumAnswered: "lockstep.quorum.answered",
  quorumRepaired: "lockstep.quorum.repaired",
  /** The mechanism that triggered a repair: `read`, `hint` or `anti-entropy`. */
  repair: "lockstep.repair",
  /** The number of voting replicas. */
  replicas: "lockstep.replicas",
  /**
   * The command's sequence number: its position in the log or, in primary-backup mode, in the primary's
   * sequence of writes.
   */
  logSeq: "lockstep.log.seq",
  votesMatch: "lockstep.votes.match",
  votesDissent: "lockstep.votes.dissent",
  votesMissing: "lockstep.votes.missing",
  /** How one replica's vote compares with the decision: `match`, `dissent` or `late`. */
  vote: "lockstep.vote",
  /** Digest of the command's encoded outcome. Equal on replicas that agree. */
  outputDigest: "lockstep.output.digest",
  /**
   * The digest of the batch results that the quorum agreed on. The next attribute, `outputActual`, is the
   * digest that a dissenting replica voted for.
   */
  outputExpected: "lockstep.output.expected",
  outputActual: "lockstep.output.actual",
  /** The id of the replica. */
  replica: "lockstep.replica",
  /** Seconds from the entry's log timestamp to its execution. */
  applyLag: "lockstep.apply.lag",
  /** The replica's current state: one of `REPLICA_STATES`. */
  state: "lockstep.state",
  role: "lockstep.role",
  /** The name of a NATS server that holds a copy of the log. */
  server: "lockstep.log.server",
  /** The name of a `HostEvent`. */
  event: "lockstep.event",
  /** Why a replica rejoined or halted (a `HaltReport` reason), or why a backup left the in-sync set. */
  reason: "lockstep.reason",
  /**
   * The log position after which a replica began to replay the log at startup. The next two attributes are
   * the last replayed position and the number of replayed commands.
   */
  replayFrom: "lockstep.replay.from",
  replayTo: "lockstep.replay.to",
  replayCommands: "lockstep.replay.commands",
  /** The primary's term number. */
  epoch: "lockstep.epoch",
  /**
   * Upper bound on the number of acknowledged log positions that were lost in a failover, because only the
   * previous primary had them.
   */
  lossWindow: "lockstep.loss.window",
  /** The id of a backup replica. */
  backup: "lockstep.backup",
  /** The id of another replica of the partition, in modes in which every replica accepts writes. */
  peer: "lockstep.peer",
  /** The class and field whose value a concurrent write overwrote. */
  field: "lockstep.field",
  /** The id of the previous primary. */
  primaryBefore: "lockstep.master.before",
  /** The number of in-sync replicas, including the primary. */
  inSync: "lockstep.in_sync",
} as const

/** Names of the OpenTelemetry spans that Lockstep creates. */
export const SPANS = {
  /** CLIENT span: one call, as seen by the caller. */
  call: (type: string, member: string): string => `${type}/${member}`,
  /** PRODUCER span: lasts until the call is sent to the log or the primary. */
  send: (destination: string): string => `send ${destination}`,
  /** INTERNAL span: from the first vote to the decision. */
  vote: (type: string, member: string): string => `vote ${type}/${member}`,
  /** CONSUMER span: one replica's processing of the command. */
  process: (destination: string): string => `process ${destination}`,
  /** INTERNAL root span: a starting replica replays the log to catch up. */
  replay: "replay",
  /** INTERNAL span: the command's execution. Spans created by the actor are its children. */
  apply: (type: string, member: string): string => `apply ${type}/${member}`,
  /**
   * Name of the INTERNAL span for replicating one command's state changes to one backup. The span lasts from
   * when the primary sends the changes until the backup has persisted them.
   */
  replicate: "replicate",
  /** INTERNAL root span: a peer's concurrent write overwrote a value written on this replica. */
  merge: "merge",
  /**
   * Name of the INTERNAL span for one quorum round (read, write or write-back) in `leaderless` mode. The span
   * lasts until the coordinating replica reaches a quorum or gives up.
   */
  quorum: (kind: string): string => `quorum ${kind}`,
  /**
   * Name of the INTERNAL root span for a failover. The span lasts from the new primary's last contact with
   * the old primary until the new primary serves requests.
   */
  failover: "failover",
} as const

/** Event names of the OpenTelemetry log records that Lockstep emits. */
export const EVENTS = {
  /** WARN, in the call's trace: a replica's vote differed from the decision. */
  dissent: "lockstep.vote.dissent",
  /**
   * Logged at ERROR when a replica's checkpoint differs from that of f+1 other replicas. The replica rebuilds
   * its state, and does not vote until its peers confirm the new state.
   */
  diverged: "lockstep.replica.diverged",
  /**
   * Logged at ERROR when a replica discards its state and rebuilds it, for any reason other than a checkpoint
   * that differs from its peers' (for example, a damaged disk).
   */
  quarantined: "lockstep.replica.quarantined",
  /** Logged at INFO when a replica votes again, because its peers have confirmed its rebuilt state. */
  trusted: "lockstep.replica.trusted",
  /** ERROR: the replica has halted. */
  halted: "lockstep.replica.halted",
  /** ERROR: a NATS server's copy of the log contradicts what the replica read earlier. */
  logIntegrity: "lockstep.log.integrity",
  /** WARN: the replica became the primary through a failover. */
  failover: "lockstep.failover",
  /** INFO: the replica became the primary through a planned hand-over. */
  handOver: "lockstep.hand_over",
  /**
   * Logged when a backup leaves the set of in-sync replicas. The severity is INFO if the departure was
   * intentional, otherwise WARN.
   */
  outOfSync: "lockstep.backup.out_of_sync",
  /** INFO: a backup joined the in-sync set. */
  inSync: "lockstep.backup.in_sync",
  /** WARN: writes are being acknowledged with fewer backups than the class requires. */
  degraded: "lockstep.replication.degraded",
  /**
   * Logged at INFO when replication recovers from the degraded state: each write again reaches as many
   * backups as the class requires before it is acknowledged.
   */
  restored: "lockstep.replication.restored",
  /**
   * Logged in a call's trace when too few replicas voted for the same result. The severity is ERROR if more
   * replicas are faulty than the group can tolerate, otherwise WARN.
   */
  noQuorum: "lockstep.no_quorum",
} as const

/**
 * Templates of the per-partition NATS subjects that commands are sent to, for
 * `messaging.destination.template`.
 */
export const DESTINATION_TEMPLATES = {
  log: "cmd.{group}.{partition}",
  replica: "ask.{group}.{partition}",
} as const

export const RPC_SYSTEM = "lockstep"
export const MESSAGING_SYSTEM = "nats"
