import { type ActorClass, defineActor } from "@lockstep/actor"
import { DEFAULT_MESSAGING_LIMITS, type MessagingLimits } from "@lockstep/replication"
import { possibleGroupsOf } from "@lockstep/runtime"
import type { Manifest } from "./manifest.ts"

/**
 * Returns the groups that the manifest links with `group`. If the manifest comes from `loadProject`, they include
 * groups that may never exist.
 */
export function linkedGroupsOf({ links }: Pick<Manifest, "links">, group: string): ReadonlyArray<string> {
  const linked = links.filter((names) => names.includes(group)).flat()
  return [...new Set(linked)].filter((name) => name !== group).toSorted()
}

/**
 * Returns the manifest's links between the groups that the classes may belong to. Classes that name no group are
 * split by mode without their author's doing. Their groups are therefore linked with each other, and the name of the
 * default group stands for all of them.
 */
export function resolveLinks(
  { group, links }: Manifest,
  actors: ReadonlyArray<ActorClass>,
): Manifest["links"] {
  const unnamed = actors.filter((actorClass) => defineActor(actorClass).group === undefined)
  const family = [...possibleGroupsOf(unnamed, group)].flatMap(([name, classes]) =>
    hasMessaging(classes) ? name : [],
  )
  const resolved = links.map((names) => (names.includes(group) ? [...new Set([...names, ...family])] : names))
  return family.length > 1 ? [...resolved, family] : resolved
}

/** Yields an error message for each linked group that has no class, or none with `messaging: true`. */
export function* findLinkErrors(
  { group, links, placeOf }: Manifest,
  actors: ReadonlyArray<ActorClass>,
): Generator<string> {
  const possible = possibleGroupsOf(actors, group)
  const expected = new Set(actors.map((actorClass) => defineActor(actorClass).group ?? group))
  for (const [index, names] of links.entries())
    for (const [position, name] of names.entries()) {
      const [classes, place] = [possible.get(name), placeOf("links", index, position)]
      if (classes === undefined)
        yield `${place}: no class belongs to group ${name}; expected one of ${[...expected].join(", ")}`
      else if (!hasMessaging(classes))
        yield `${place}: group ${name} cannot be linked, because none of its classes has \`messaging: true\` (${classes.map((one) => defineActor(one).type).join(", ")})`
    }
}

/** Returns the limits that a manifest of one group sets, with defaults. Undefined if it leaves them to operators. */
export function messagingLimitsOf({ messaging }: Pick<Manifest, "messaging">): MessagingLimits | undefined {
  const given = Object.entries(messaging ?? {}).filter(([, value]) => value !== undefined)
  return messaging && { ...DEFAULT_MESSAGING_LIMITS, ...Object.fromEntries(given) }
}

export function hasMessaging(actors: ReadonlyArray<ActorClass>): boolean {
  return actors.some((actorClass) => defineActor(actorClass).messaging)
}
