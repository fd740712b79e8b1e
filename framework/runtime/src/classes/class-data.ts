import { type ActorClass, defineActor, OUTBOX_CLASS, rowContentsOf, WrongBuild } from "@lockstep/actor"
import { STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import { type OpenWork, openWorkOf, type StoredActors, type TransactionalOutbox } from "@lockstep/replication"
import type { Interruptible } from "../timing/time-slicer.ts"
import type { ClassShape } from "./class-shape.ts"

/** What one replica stores of a class, in all partitions. The outbox's class stands for the open work of all classes. */
export interface ClassData extends OpenWork {
  readonly type: string
  /** The count stops at `COUNTED_ACTORS_MAX`. */
  readonly actors: number
}

/** The state of one partition at one replica. */
export interface PartitionData {
  readonly actors: StoredActors
  /** May load a copy of the outbox. */
  readonly outbox: () => Interruptible<TransactionalOutbox>
}

const NOUNS = {
  actors: "actor",
  messages: "message",
  timers: "timer",
  deadLetters: "dead letter",
  runs: "open run",
} as const
type Kind = keyof typeof NOUNS
export const CLASS_DATA_KINDS = Object.keys(NOUNS) as ReadonlyArray<Kind> // the keys of a constant

/** Actors come last, because an actor with an open run cannot be deleted. */
const REMEDIES: ReadonlyArray<readonly [Kind, string]> = [
  ["runs", "let the runs end, or cancel them (`lockstep runs`)"],
  ["messages", "let the messages arrive (`lockstep channels`)"],
  ["timers", "let the timers fire, or cancel them with `context.cancel()`"],
  ["deadLetters", "retry or drop the dead letters (`lockstep dead-letters`)"],
  ["actors", "delete the actors with a command that calls `context.delete()` (`client.keys()` lists them)"],
]

/** Bounds the time of a count, for which an upgrade waits. */
const COUNTED_ACTORS_MAX = 100_000

/** Rows decoded per partition to learn a class's fields. */
const SAMPLED_ROWS_MAX = 1000

export function* countClassData(
  type: string,
  partitions: ReadonlyArray<PartitionData>,
): Interruptible<ClassData> {
  const isOutbox = type === OUTBOX_CLASS.type
  const data = { type, actors: 0, messages: 0, timers: 0, deadLetters: 0, runs: 0 }
  // Open work comes first, because it may turn into an actor during an interruption.
  for (const { outbox } of partitions) {
    const work: Partial<ClassData> = openWorkOf(yield* outbox(), isOutbox ? undefined : type)
    for (const kind of CLASS_DATA_KINDS) data[kind] += work[kind] ?? 0
  }
  if (isOutbox) return data
  for (const { actors } of partitions)
    data.actors += (yield* readKeys(actors, type, COUNTED_ACTORS_MAX - data.actors)).length
  return data
}

/**
 * Returns one shape for each version among a sample of a class's rows, with every top-level field that one of those
 * rows has. Returns none in the modes that store CRDTs.
 */
export function* storedShapesOf(
  type: string,
  partitions: ReadonlyArray<PartitionData>,
): Interruptible<ReadonlyArray<ClassShape>> {
  const versions = new Map<number, Set<string>>()
  for (const { actors } of partitions) {
    for (const key of yield* readKeys(actors, type, SAMPLED_ROWS_MAX)) {
      yield
      const row = actors.read(type, key)
      const contents = row instanceof Uint8Array ? rowContentsOf(row) : undefined
      if (contents === undefined || "frozen" in contents) continue
      const names = versions.get(contents.version) ?? new Set<string>()
      for (const name of Object.keys(contents.fields)) names.add(name)
      versions.set(contents.version, names)
    }
  }
  return Array.from(versions, ([version, names]) => ({
    type,
    version,
    fields: [...names].toSorted().map((path) => ({ path })),
  }))
}

/** Returns the keys of up to `countMax` actors of a class, each once. The actors may change during an interruption. */
export function* readKeys(
  actors: StoredActors,
  type: string,
  countMax = Infinity,
): Interruptible<ReadonlyArray<string>> {
  const keys: Array<string> = []
  for (let bucket = 0; bucket < STATE_TREE_BUCKET_COUNT && keys.length < countMax; bucket++) {
    for (const key of new Set(actors.keysOf(type)(bucket))) keys.push(key)
    yield
  }
  return keys.slice(0, countMax)
}

/** Returns a text such as "3 actors and 1 open run", which is empty if the class has no data. */
export function describeClassData(data: ClassData): string {
  const counts = CLASS_DATA_KINDS.filter((kind) => data[kind] > 0).map(
    (kind) => `${data[kind]} ${NOUNS[kind]}${data[kind] === 1 ? "" : "s"}`,
  )
  const text = [counts.slice(0, -1).join(", "), ...counts.slice(-1)].filter(Boolean).join(" and ")
  return text !== "" && data.actors >= COUNTED_ACTORS_MAX ? `at least ${text}` : text
}

/** Why a class may not leave a group, and what to do about it. */
export interface RemovalRefusal {
  readonly type: string
  readonly sentence: string
  readonly remedy: string
}

/**
 * Returns the reason why these classes may not leave a group, if there is one. `project` holds the classes of all
 * groups in the new build.
 */
export function removalRefusalOf(
  leaving: ReadonlyArray<ClassData>,
  { group, project }: { readonly group: string; readonly project: ReadonlyArray<ActorClass> },
): RemovalRefusal | undefined {
  const definitions = project.map(defineActor)
  const blocked = leaving.flatMap((data) => {
    const moved = definitions.find(({ type }) => type === data.type)
    const change =
      data.type === OUTBOX_CLASS.type
        ? "removes the last class with `messaging: true`"
        : moved === undefined
          ? `removes the class ${data.type}`
          : `moves the class ${data.type} to ${moved.group === undefined ? "another group" : `group ${moved.group}`}`
    const counts = describeClassData(data)
    return counts === ""
      ? []
      : { data, isMoved: moved !== undefined, clause: `${change}, but group ${group} still has ${counts}` }
  })
  // The outbox's counts repeat those of the classes.
  const classes = blocked.filter(({ data }) => data.type !== OUTBOX_CLASS.type)
  const named = classes.length > 0 ? classes : blocked
  const [first] = named
  if (first === undefined) return undefined
  const steps = REMEDIES.flatMap(([kind, step]) => (named.some(({ data }) => data[kind] > 0) ? step : []))
  const owner = classes.length > 0 ? " of it" : ""
  return {
    type: first.data.type,
    sentence: named.map(({ clause }) => `this build ${clause}${owner}`).join("; "),
    remedy: first.isMoved
      ? moveRemedyOf(group)
      : `while the previous build runs, ${steps.join(", and ")}. To leave the data stored and unused instead, accept \`removed-class-data\``,
  }
}

/** Returns the reason why a class that has run in one group may not start in another, whatever data it has. */
export function moveRefusalOf({
  type,
  from,
  to,
}: Readonly<Record<"type" | "from" | "to", string>>): RemovalRefusal {
  return {
    type,
    sentence: `this build moves the class ${type} to group ${to}, but its data is in group ${from} and does not move, so callers would reach new, empty actors`,
    remedy: moveRemedyOf(from),
  }
}

function moveRemedyOf(from: string): string {
  return `leave the class in group ${from}, and see docs/operating/data.md#move-a-class to move its actors. To start it without its actors, timers and runs instead, accept \`removed-class-data\``
}

/** The error of a replica, whose own data may be older than the group's. */
export function removalErrorOf({ type, sentence, remedy }: RemovalRefusal): WrongBuild {
  const hint =
    "These counts are from this replica's disk. If it has missed the deletions, first let it catch up with the previous build"
  return new WrongBuild(type, { sentence }, `${remedy} (LOCKSTEP_ACCEPT). ${hint}`)
}
