import { type ActorClass, defineActor, OUTBOX_CLASS, rowContentsOf, WrongBuild } from "@lockstep/actor"
import { STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import { type OpenWork, openWorkOf, type StoredActors, type TransactionalOutbox } from "@lockstep/replication"
import type { ClassShape } from "./class-shape.ts"

/** What one replica stores of a class, in all partitions. The outbox's class stands for the open work of all classes. */
export interface ClassData extends OpenWork {
  readonly type: string
  readonly actors: number
}

/** The state of one partition at one replica. */
export interface PartitionData {
  readonly actors: StoredActors
  /** May load a copy of the outbox. */
  readonly outbox: () => TransactionalOutbox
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

/** Rows decoded per partition to learn a class's fields. A running replica serves no calls meanwhile. */
const SAMPLED_ROWS_MAX = 1000

export function countClassData(type: string, partitions: ReadonlyArray<PartitionData>): ClassData {
  const isOutbox = type === OUTBOX_CLASS.type
  const data = { type, actors: 0, messages: 0, timers: 0, deadLetters: 0, runs: 0 }
  for (const { actors, outbox } of partitions) {
    if (!isOutbox) for (const _ of storedKeysOf(actors, type)) data.actors++
    const work: Partial<ClassData> = openWorkOf(outbox(), isOutbox ? undefined : type)
    for (const kind of CLASS_DATA_KINDS) data[kind] += work[kind] ?? 0
  }
  return data
}

/**
 * Returns one shape for each version among a sample of a class's rows, with every top-level field that one of those
 * rows has. Returns none in the modes that store CRDTs.
 */
export function storedShapesOf(
  type: string,
  partitions: ReadonlyArray<PartitionData>,
): ReadonlyArray<ClassShape> {
  const versions = new Map<number, Set<string>>()
  for (const { actors } of partitions) {
    let count = 0
    for (const key of storedKeysOf(actors, type)) {
      if (++count > SAMPLED_ROWS_MAX) break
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

/** Yields the key of each actor of a class once. */
export function* storedKeysOf(actors: StoredActors, type: string): Generator<string> {
  const keysIn = actors.keysOf(type)
  for (let bucket = 0; bucket < STATE_TREE_BUCKET_COUNT; bucket++) yield* new Set(keysIn(bucket))
}

/** Returns a text such as "3 actors and 1 open run", which is empty if the class has no data. */
export function describeClassData(data: ClassData): string {
  const counts = CLASS_DATA_KINDS.filter((kind) => data[kind] > 0).map(
    (kind) => `${data[kind]} ${NOUNS[kind]}${data[kind] === 1 ? "" : "s"}`,
  )
  return [counts.slice(0, -1).join(", "), ...counts.slice(-1)].filter(Boolean).join(" and ")
}

/** Why a class may not leave a group, and what to do about it. */
export interface RemovalRefusal {
  readonly type: string
  readonly sentence: string
  readonly remedy: string
}

/**
 * Returns the reason why these classes may not leave a group, if there is one. `project` holds the classes of all
 * groups in the new build. A class that moves to another group leaves its actors behind, but no open work.
 */
export function removalRefusalOf(
  leaving: ReadonlyArray<ClassData>,
  { group, project }: { readonly group: string; readonly project: ReadonlyArray<ActorClass> },
): RemovalRefusal | undefined {
  const definitions = project.map(defineActor)
  const blocked = leaving.flatMap((stored) => {
    const moved = definitions.find(({ type }) => type === stored.type)
    const data = moved === undefined ? stored : { ...stored, actors: 0 }
    const change =
      data.type === OUTBOX_CLASS.type
        ? "removes the last class with `messaging: true`"
        : moved === undefined
          ? `removes the class ${data.type}`
          : `moves the class ${data.type} to ${moved.group === undefined ? "another group" : `group ${moved.group}`}`
    const counts = describeClassData(data)
    return counts === "" ? [] : { data, clause: `${change}, but group ${group} still has ${counts}` }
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
    remedy: `while the previous build runs, ${steps.join(", and ")}. To leave the data stored and unused instead, accept \`removed-class-data\``,
  }
}

/** The error of a replica, whose own data may be older than the group's. */
export function removalErrorOf({ type, sentence, remedy }: RemovalRefusal): WrongBuild {
  const hint =
    "These counts are from this replica's disk. If it has missed the deletions, first let it catch up with the previous build"
  return new WrongBuild(type, { sentence }, `${remedy} (LOCKSTEP_ACCEPT). ${hint}`)
}
