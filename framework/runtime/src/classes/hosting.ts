import {
  type ActorClass,
  type ActorDefinition,
  defineActor,
  DefinitionError,
  findUnfitTransaction,
  schemaWarnings,
} from "@lockstep/actor"
import type { Mode, Partitioning } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import type { QuorumSizes, Reads, ReplicationMode } from "@lockstep/replication"

/**
 * Returns the class's replication mode. Throws DefinitionError if the mode is unsupported or needs more
 * replicas than the group has.
 */
export function validatedReplicationModeOf(actorClass: ActorClass, group: GroupDescriptor): ReplicationMode {
  const mode = replicationModeOf(actorClass)
  if (mode.replicas > sizeOf(group))
    throw new DefinitionError({
      actorClass: actorClass.name,
      problem: `the class's replication mode needs ${mode.replicas} replicas, but group ${group.group} has only ${sizeOf(group)}`,
      remedy: "Add replicas to the group, or configure the class's replication mode to tolerate fewer faults",
    })
  return mode
}

/** Throws DefinitionError if the actors of a transaction might lie in different partitions of such a group. */
export function checkTransactionScopes(actors: ReadonlyArray<ActorClass>, partitioning: Partitioning): void {
  const unfit = findUnfitTransaction(actors.map(defineActor), partitioning)
  if (unfit !== undefined)
    throw new DefinitionError({
      ...unfit,
      problem: `${unfit.problem}, and this one has ${partitioning.partitions}`,
      remedy: `To host it, ${unfit.remedy}`,
    })
}

/** Returns the class's replication mode. Throws DefinitionError if the mode is unsupported. */
export function replicationModeOf(actorClass: ActorClass): ReplicationMode {
  const { mode } = defineActor(actorClass)
  if (isReplicationMode(mode)) return mode
  throw new DefinitionError({
    actorClass: actorClass.name,
    problem: `this version of Lockstep does not support the mode ${JSON.stringify(mode.kind)}`,
    remedy: "Create the mode with stateMachine(), primaryBackup(), multiMaster() or leaderless()",
  })
}

/** Whether the class's mode uses the log. If not, its replicas keep working while the log is unavailable. */
export function usesLog(actorClass: ActorClass): boolean {
  const { mode } = defineActor(actorClass)
  return !isReplicationMode(mode) || mode.uses.includes("log")
}

/**
 * Returns the quorum sizes for a group that hosts all of `actors`. Each size is the largest that any of the
 * classes requires, because a replica that is faulty for one class may be faulty for all classes. Throws
 * DefinitionError if the group cannot host one of the classes.
 */
export function quorumSizesOf(actors: ReadonlyArray<ActorClass>, group: GroupDescriptor): QuorumSizes {
  const modes = actors.map((actorClass) => validatedReplicationModeOf(actorClass, group))
  return {
    quorum: Math.max(...modes.map(({ quorum }) => quorum)),
    holders: Math.max(...modes.map(({ holders }) => holders)),
  }
}

/**
 * Throws DefinitionError if `actorClass` cannot be hosted in the same group as the class `first`. A group
 * runs one protocol, so all its classes need the same kind of replication mode. `stateMachine` classes must
 * also store checkpoints in the same way. Classes of other modes must have identical mode settings.
 */
export function checkCompatibleModes(actorClass: ActorClass, first: ActorClass): void {
  const [mode, other] = [defineActor(actorClass).mode, defineActor(first).mode]
  const difference = differenceOf(mode, other)
  if (difference === undefined) return
  throw new DefinitionError({
    actorClass: actorClass.name,
    problem: `this class uses the replication mode ${difference[0]}, but class ${first.name} in the same group uses ${difference[1]}`,
    remedy: "Use the same mode for all classes of a group, or host one of them in another group",
  })
}

/**
 * Builds the error for a call to a class whose replication mode (such as `primaryBackup`) is not the one that
 * the group runs.
 */
export function replicationModeMismatchError(
  { type, mode }: ActorDefinition,
  hosted: { readonly group: string; readonly kind: string },
): DefinitionError {
  return new DefinitionError({
    actorClass: type,
    problem: `this class uses the replication mode ${mode.kind}, but group ${hosted.group} hosts only ${hosted.kind} classes. Nothing was executed`,
    remedy:
      "Make the client's actor class declare the same replication mode as the class that the replicas run, or connect to a different group",
  })
}

/**
 * Collects the warnings about the classes' modes and argument schemas. Each mode warning appears once, with
 * the classes that it applies to.
 */
export function classWarningsOf(
  actors: ReadonlyArray<ActorClass>,
  group: GroupDescriptor,
): ReadonlyArray<string> {
  const ofModes = [
    ...Map.groupBy(actors, (actorClass) => validatedReplicationModeOf(actorClass, group).warning),
  ].flatMap(([warning, classes]) =>
    warning === undefined ? [] : `${classes.map(({ name }) => name).join(", ")}: ${warning}`,
  )
  return [...ofModes, ...actors.flatMap((actorClass) => schemaWarnings(defineActor(actorClass)))]
}

/** Throws TypeError if the `reads` option is invalid or the class's mode does not support it. */
export function checkReadConsistency(
  reads: Reads,
  { name }: ActorClass,
  { kind, traits, lacks }: ReplicationMode,
): void {
  const consistency = typeof reads === "object" ? "bounded" : reads
  if (typeof reads === "object" && !(Number.isFinite(reads.maxStalenessMs) && reads.maxStalenessMs >= 0))
    throw new TypeError(
      `Invalid \`reads\` option for ${name}: maxStalenessMs must be a finite, non-negative number; got ${reads.maxStalenessMs}.`,
    )
  if (traits.reads.includes(consistency)) return
  const why = lacks?.[consistency] === undefined ? "" : ` ${lacks[consistency]}.`
  throw new TypeError(
    `${name} does not support ${consistency} reads: its ${kind} mode offers only ${traits.reads.join(" or ")} reads.${why} Omit the \`reads\` option.`,
  )
}

/**
 * Throws TypeError if the replicas do not support the read consistency `reads` for this class. `hosted` lists
 * the levels that the replicas support. These levels can differ from what the client's copy of the class
 * declares.
 */
export function checkGroupSupportsReadConsistency(
  reads: Reads,
  { name }: ActorClass,
  hosted: ReadonlyArray<string>,
): void {
  const consistency = typeof reads === "object" ? "bounded" : reads
  if (!hosted.includes(consistency))
    throw new TypeError(
      `${name} does not support ${consistency} reads in this group: the replicas run a replication mode that offers only ${hosted.join(" or ")} reads. Make the client's actor class declare the same mode as the class that the replicas run.`,
    )
}

/**
 * Validates the `r` option. Throws TypeError if the mode has no read quorum, or RangeError if `r` is out of
 * range.
 */
export function checkReadQuorum(
  r: number,
  reads: Reads | undefined,
  { name }: ActorClass,
  mode: ReplicationMode,
): void {
  if (mode.checkReadQuorum === undefined)
    throw new TypeError(`${name} uses ${mode.kind} mode, which has no read quorum. Omit the \`r\` option.`)
  mode.checkReadQuorum(r, reads)
}

/** Throws TypeError if the class's mode does not support `client.converged()`. */
export function checkModeCanAwaitConvergence(actorClass: ActorClass): void {
  const { kind, lacks } = replicationModeOf(actorClass)
  if (lacks?.converged !== undefined)
    throw new TypeError(
      `converged() is not supported for ${actorClass.name}, which uses ${kind} mode. ${lacks.converged}`,
    )
}

/** Returns the read consistency of a query whose caller does not set `reads`. */
export function defaultReadConsistencyOf(mode: ReplicationMode): Reads {
  return mode.defaultReads ?? (mode.traits.reads.includes("linearizable") ? "linearizable" : "eventual")
}

/** Describes a mode by the settings that all classes of a group must share. */
export function sharedSettingsOf(mode: Mode): string {
  if (!isReplicationMode(mode)) return mode.kind
  // State machine replicas apply each class's own quorum per command, so only the kind of checkpoints must
  // match.
  return mode.traits.executes === "all" ? checkpointsOf(mode) : ruleOf(mode)
}

function differenceOf(mode: Mode, other: Mode): readonly [string, string] | undefined {
  if (mode.kind !== other.kind) return [mode.kind, other.kind]
  if (!isReplicationMode(mode) || !isReplicationMode(other)) return undefined
  const [mine, theirs] = [sharedSettingsOf(mode), sharedSettingsOf(other)]
  return mine === theirs ? undefined : [mine, theirs]
}

function checkpointsOf({ kind, rules }: ReplicationMode): string {
  return `${kind} with checkpoints ${JSON.stringify(rules["checkpoints"] ?? "stored as full copies")}`
}

function ruleOf({ kind, rules }: ReplicationMode): string {
  const stated = Object.entries(rules).map(([name, value]) => `${name} ${String(value)}`)
  return `${kind} with ${stated.toSorted().join(", ")}`
}

/**
 * Returns the group size against which a class's required number of replicas is checked. This is the larger
 * of the initial number of replicas and the current number of voters, so that a temporarily removed voter
 * does not make the check fail.
 */
function sizeOf(group: GroupDescriptor): number {
  return Math.max(
    group.placement?.voters ?? group.replicas.length,
    Math.min(...group.rosters.map(({ voters }) => voters.length)),
  )
}

export function isReplicationMode(mode: Mode): mode is ReplicationMode {
  return "clientKey" in mode && "replica" in mode && "client" in mode
}

/** Returns the mode with the largest quorum among those of a group's classes. */
export function strictestModeOf(actors: ReadonlyArray<ActorClass>, group: GroupDescriptor): ReplicationMode {
  return actors
    .map((actorClass) => validatedReplicationModeOf(actorClass, group))
    .reduce((most, other) => (other.quorum > most.quorum ? other : most))
}
