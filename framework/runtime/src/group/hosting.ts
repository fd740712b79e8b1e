import {
  type ActorClass,
  type ActorDefinition,
  define,
  DefinitionError,
  schemaWarnings,
} from "@lockstep/actor"
import type { Mode } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import type { Caution, Reads, ReplicationMode } from "@lockstep/replication"

/** The class's mode, if this group can keep its promise. Throws DefinitionError. */
export function hostable(actorClass: ActorClass, group: GroupDescriptor): ReplicationMode {
  const { mode } = define(actorClass)
  if (!isReplicationMode(mode))
    throw new DefinitionError({
      actorClass: actorClass.name,
      problem: `its mode ${JSON.stringify(mode.kind)} is not one that this version can run`,
      remedy: "Make the mode with stateMachine({ … }) or primaryBackup({ … })",
    })
  if (mode.replicas > sizeOf(group))
    throw new DefinitionError({
      actorClass: actorClass.name,
      problem: `its mode needs ${mode.replicas} replicas, and the group ${group.group} has ${sizeOf(group)}`,
      remedy: "Use a larger group, or a mode that tolerates fewer faults",
    })
  return mode
}

/** Whether replicas that host this class read a log: without one they work also while it is away. */
export function usesLog(actorClass: ActorClass): boolean {
  const { mode } = define(actorClass)
  return !isReplicationMode(mode) || mode.uses.includes("log")
}

/** What replicas that host all these classes ask of each other: one that may lie about one class may lie about all. Throws DefinitionError. */
export function cautionOf(actors: ReadonlyArray<ActorClass>, group: GroupDescriptor): Caution {
  const modes = actors.map((actorClass) => hostable(actorClass, group))
  return {
    quorum: Math.max(...modes.map(({ quorum }) => quorum)),
    holders: Math.max(...modes.map(({ holders }) => holders)),
  }
}

/**
 * The replicas of a group run one protocol: all its classes are of one kind, with one kind of checkpoints, and those that are executed in one place are decided by
 * one rule.
 * Throws DefinitionError for a class that cannot be in a group with the first.
 */
export function checkTogether(actorClass: ActorClass, first: ActorClass): void {
  const [mode, other] = [define(actorClass).mode, define(first).mode]
  const difference = differenceOf(mode, other)
  if (difference === undefined) return
  throw new DefinitionError({
    actorClass: actorClass.name,
    problem: `its mode is ${difference[0]}, and that of ${first.name}, a class of the same group, is ${difference[1]}`,
    remedy: "Give the classes of a group one mode, or host one of them in another group",
  })
}

/** The error for a caller's class whose kind of mode is not the group's. */
export function modeNotHosted(
  { type, mode }: ActorDefinition,
  hosted: { readonly group: string; readonly kind: string },
): DefinitionError {
  return new DefinitionError({
    actorClass: type,
    problem: `its mode is ${mode.kind}, and the group ${hosted.group} hosts only ${hosted.kind} classes. Nothing was executed`,
    remedy: "Use the group's version of the class, or connect to the group that hosts this one",
  })
}

/** What the modes and schemas of these classes warn of: each thing once, with the classes that it is about. */
export function warningsOf(actors: ReadonlyArray<ActorClass>, group: GroupDescriptor): ReadonlyArray<string> {
  const ofModes = [...Map.groupBy(actors, (actorClass) => hostable(actorClass, group).warning)].flatMap(
    ([warning, classes]) =>
      warning === undefined ? [] : `${classes.map(({ name }) => name).join(", ")}: ${warning}`,
  )
  return [...ofModes, ...actors.flatMap((actorClass) => schemaWarnings(define(actorClass)))]
}

/** Whether queries of a class can be told to miss something. Throws TypeError. */
export function checkReads(
  reads: Reads,
  { name }: ActorClass,
  { kind, traits, lacks }: ReplicationMode,
): void {
  const consistency = typeof reads === "object" ? "bounded" : reads
  if (typeof reads === "object" && !(Number.isFinite(reads.maxStalenessMs) && reads.maxStalenessMs >= 0))
    throw new TypeError(
      `reads of ${name}: maxStalenessMs is ${reads.maxStalenessMs}, and must be a number of milliseconds from 0`,
    )
  if (traits.reads.includes(consistency)) return
  const why = lacks?.[consistency] === undefined ? "" : ` ${lacks[consistency]}.`
  throw new TypeError(
    `reads of ${name} cannot be ${consistency}: its mode is ${kind}, in which they are ${traits.reads.join(" or ")}.${why} Leave out \`reads\``,
  )
}

/** Whether the group offers the reads that the caller's copy of the class does. Throws TypeError. */
export function checkHostedReads(reads: Reads, { name }: ActorClass, hosted: ReadonlyArray<string>): void {
  const consistency = typeof reads === "object" ? "bounded" : reads
  if (!hosted.includes(consistency))
    throw new TypeError(
      `reads of ${name} cannot be ${consistency}: in the group's mode they are ${hosted.join(" or ")}. Use the group's version of the class`,
    )
}

/** Whether calls of a class can be told how many replicas to read. Throws TypeError, and RangeError for a number that cannot be met. */
export function checkReadQuorum(
  r: number,
  reads: Reads | undefined,
  { name }: ActorClass,
  mode: ReplicationMode,
): void {
  if (mode.checkReadQuorum === undefined)
    throw new TypeError(`calls of ${name} have no read quorum: its mode is ${mode.kind}. Leave out \`r\``)
  mode.checkReadQuorum(r, reads)
}

/** Whether a caller of this class can learn that all replicas have its writes. Throws TypeError. */
export function checkConverged(actorClass: ActorClass, group: GroupDescriptor): void {
  const { kind, lacks } = hostable(actorClass, group)
  if (lacks?.converged !== undefined)
    throw new TypeError(
      `converged() cannot be answered for ${actorClass.name}: its mode is ${kind}. ${lacks.converged}`,
    )
}

/** What a query sees where its caller does not say. */
export function defaultReads(mode: ReplicationMode): Reads {
  return mode.defaultReads ?? (mode.traits.reads.includes("linearizable") ? "linearizable" : "eventual")
}

function differenceOf(mode: Mode, other: Mode): readonly [string, string] | undefined {
  if (mode.kind !== other.kind) return [mode.kind, other.kind]
  if (!isReplicationMode(mode) || !isReplicationMode(other)) return undefined
  // replicas that all execute can say of each command what that command's class needs
  const tell = mode.traits.executes === "all" ? checkpointsOf : ruleOf
  const [mine, theirs] = [tell(mode), tell(other)]
  return mine === theirs ? undefined : [mine, theirs]
}

function checkpointsOf({ kind, rules }: ReplicationMode): string {
  return `${kind} with checkpoints ${JSON.stringify(rules["checkpoints"] ?? "as copies")}`
}

function ruleOf({ kind, rules }: ReplicationMode): string {
  const stated = Object.entries(rules).map(([name, value]) => `${name} ${String(value)}`)
  return `${kind} with ${stated.toSorted().join(", ")}`
}

/** As many as it was made with, or as vote now: one that is short of a voter for a while is not refused for it. */
function sizeOf(group: GroupDescriptor): number {
  return Math.max(group.replicas.length, Math.min(...group.rosters.map(({ voters }) => voters.length)))
}

function isReplicationMode(mode: Mode): mode is ReplicationMode {
  return "clientKey" in mode && "replica" in mode && "client" in mode
}
