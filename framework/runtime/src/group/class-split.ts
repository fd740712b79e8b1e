import { type ActorClass, defineActor, DefinitionError } from "@lockstep/actor"
import type { Mode } from "@lockstep/core"
import { derivedGroupName } from "./group-names.ts"
import { checkCompatibleModes, isReplicationMode, sharedSettingsOf, usesLog } from "../classes/hosting.ts"

/** What is known about a group that exists or has existed. An undefined property is unknown. */
export interface GroupFacts {
  /** Names of classes that the group hosts or has hosted. The list may be incomplete. */
  readonly classes: ReadonlyArray<string>
  /** The kind of the group's mode. */
  readonly kind?: string | undefined
  /** The mode's shared settings when the group was created. */
  readonly settings?: string | undefined
  readonly usesLog?: boolean | undefined
  readonly usesJournal?: boolean | undefined
  /** `"empty"`: the log has never held an entry. `"unused"`: also, no replica has ever started. */
  readonly log?: "empty" | "unused" | undefined
}

/** The classes of each group, by the group's name. */
export type GroupAssignment = ReadonlyMap<string, ReadonlyArray<ActorClass>>

/**
 * Decides which group hosts each class. `known` describes the default group and the groups derived from it,
 * as far as they exist. The first of these rules that applies decides:
 *
 * 1. A class that names a group goes there.
 * 2. A class stays in the group that has hosted it.
 * 3. A class joins the group that has its mode and settings.
 * 4. Classes take over a group that no other class uses, if the group may be of their kind of mode.
 * 5. Classes get a new group: the default group, or else one with a derived name.
 *
 * The default group comes first in the result. Throws DefinitionError rather than guess where data is.
 */
export function splitClasses(
  actors: ReadonlyArray<ActorClass>,
  defaultGroup: string,
  known: ReadonlyMap<string, GroupFacts>,
): GroupAssignment {
  const groupOf = new Map<ActorClass, string>()
  const place = (classes: ReadonlyArray<ActorClass>, group: string | undefined): void => {
    if (group !== undefined) for (const actorClass of classes) groupOf.set(actorClass, group)
  }
  const unplaced = (): ReadonlyArray<ClassSet> => compatibleSetsOf(actors.filter((one) => !groupOf.has(one)))
  const isTaken = (group: string): boolean => [...groupOf.values()].includes(group)
  const vacant = (): ReadonlyArray<KnownGroup> => [...known].filter(([group]) => !isTaken(group))

  for (const one of actors) place([one], defineActor(one).group ?? homeOf(one, known))
  for (const set of unplaced()) {
    const settings = settingsOf(set[0])
    const inUse = [...groupOf]
      .filter(
        ([other, group]) => settingsOf(other) === settings && (group === defaultGroup || known.has(group)),
      )
      .map(([, group]) => group)
    const recorded = vacant().flatMap(([group, facts]) => (facts.settings === settings ? group : []))
    place(set, onlyGroup(set[0], inUse.length > 0 ? inUse : recorded))
  }
  // Groups of a known kind come first. They remove contenders for a group whose kind is unknown.
  for (const [group, facts] of vacant().toSorted(([, a], [, b]) => Number(!a.kind) - Number(!b.kind))) {
    const heir = heirOf([group, facts], unplaced())
    if (heir === undefined) continue
    const alike = vacant().flatMap(([other, { kind }]) => (kind === facts.kind ? other : []))
    place(heir, onlyGroup(heir[0], alike))
  }
  for (const set of unplaced()) {
    const { kind } = defineActor(set[0]).mode
    let group = defaultGroup
    for (let ordinal = 1; known.has(group) || isTaken(group); ordinal++)
      group = derivedGroupName(defaultGroup, kind, ordinal)
    place(set, group)
  }
  const groups = Map.groupBy(new Set(actors), (one) => groupOf.get(one) ?? defaultGroup)
  for (const classes of groups.values())
    for (const one of classes) checkCompatibleModes(one, classes[0] ?? one)
  return new Map([...groups].toSorted(([a], [b]) => Number(b === defaultGroup) - Number(a === defaultGroup)))
}

type KnownGroup = readonly [string, GroupFacts]
/** Classes that can share a group. */
type ClassSet = readonly [ActorClass, ...Array<ActorClass>]

/** Divides classes into sets that can share a group, in the order of their first members. */
export function compatibleSetsOf(actors: ReadonlyArray<ActorClass>): ReadonlyArray<ClassSet> {
  return [...Map.groupBy(actors, settingsOf).values()].flatMap(([first, ...rest]) =>
    first === undefined ? [] : [[first, ...rest] as const],
  )
}

function settingsOf(actorClass: ActorClass): string {
  return sharedSettingsOf(defineActor(actorClass).mode)
}

/** Returns the group that has hosted the class. Throws DefinitionError if that group runs another mode. */
function homeOf(actorClass: ActorClass, known: ReadonlyMap<string, GroupFacts>): string | undefined {
  const { type, mode } = defineActor(actorClass)
  const homes = [...known].filter(([, { classes }]) => classes.includes(type))
  for (const [group, facts] of homes)
    if (!mayRun(facts, mode)) throw changedModeError(actorClass, group, facts.kind)
  return onlyGroup(
    actorClass,
    homes.map(([group]) => group),
  )
}

/** Builds the error for a class that would be hosted in a group of another kind of mode. */
export function changedModeError(
  actorClass: ActorClass,
  group: string,
  kind = "another mode",
): DefinitionError {
  return new DefinitionError({
    actorClass: actorClass.name,
    problem: `this class uses the replication mode ${defineActor(actorClass).mode.kind}, but its group ${group} runs ${kind}, and a group keeps its mode. Nothing was changed`,
    remedy:
      "Restore the class's mode. To start the class without its stored actors instead, name a new group in @Replicated({ group }), and accept `removed-class-data`",
  })
}

/** Whether the facts allow that the group runs this kind of mode. */
function mayRun(facts: GroupFacts, mode: Mode): boolean {
  if (facts.kind !== undefined) return facts.kind === mode.kind
  if (!isReplicationMode(mode)) return true
  const [log, journal] = [mode.uses.includes("log"), mode.uses.includes("journal")]
  return (facts.usesLog ?? log) === log && (facts.usesJournal ?? journal) === journal
}

function onlyGroup(actorClass: ActorClass, candidates: ReadonlyArray<string>): string | undefined {
  const groups = [...new Set(candidates)]
  if (groups.length <= 1) return groups[0]
  throw new DefinitionError({
    actorClass: actorClass.name,
    problem: `the actors of this class could be stored in any of the groups ${groups.join(", ")}. Nothing was changed`,
    remedy: "Name the class's group in @Replicated({ group })",
  })
}

/** Returns the classes that take over a group which none of the classes is known to use. */
function heirOf([group, facts]: KnownGroup, sets: ReadonlyArray<ClassSet>): ClassSet | undefined {
  const possible = sets.filter(([first]) => mayRun(facts, defineActor(first).mode))
  if (facts.log === "unused") return possible[0]
  // A mode that uses the log has stored nothing while the log is empty.
  const contenders = facts.log === "empty" ? possible.filter(([first]) => !usesLog(first)) : possible
  const [heir = possible[0], rival] = contenders
  if (heir === undefined || rival === undefined) return heir
  throw new DefinitionError({
    actorClass: heir[0].name,
    problem: `group ${group} may hold the data of this class or of class ${rival[0].name}, and their modes cannot share a group. Nothing was changed`,
    remedy: `Add group: "${group}" to @Replicated of the classes that the group has hosted so far`,
  })
}
