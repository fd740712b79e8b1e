import { Unsupported } from "@lockstep/core"
import type { Site } from "./draft.ts"
import type { Kind } from "./kind.ts"
import { keyOf, placeName } from "./places.ts"
import { textOf } from "./text.ts"

/**
 * Returns the elements of a set or the keys of a map, and watches them for mutation. Keys are identified by
 * content, so a command that mutates one in place is refused unless it also removes the old key or adds the
 * new one.
 */
export function keysOf(site: Site, kind: Kind): ReadonlyArray<unknown> {
  return site.namesOf(kind).map((name) => {
    const key = keyOf(name)
    if (typeof key !== "object" || key === null || site.isAlone) return key
    site.draft.afterCall((call) => {
      if (call === "query" || site.places.get(name) === undefined) return
      if (site.places.get(placeName(kind, textOf(key, "key"))) === undefined)
        throw new Unsupported(
          "an ORSet element or ORMap key",
          "was mutated in place. Remove the old value and add the new one",
        )
    })
    return key
  })
}
