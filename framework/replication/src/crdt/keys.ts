import { Unsupported } from "@lockstep/core"
import type { NodeRef } from "./draft.ts"
import type { NodeKind } from "./node-kind.ts"
import { nodeName } from "./map-node.ts"

/**
 * Returns the elements of an ORSet or the keys of an ORMap (both called keys here). Also schedules a check,
 * at the end of the command, that no returned key was mutated in place. A key is identified by its content,
 * so such a mutation cannot be stored. A command that mutates a key is rejected, unless the command also
 * removed the original key or added the mutated key.
 */
export function readKeysWithMutationCheck(ref: NodeRef, kind: NodeKind): ReadonlyArray<unknown> {
  return ref.namesOf(kind).map((name) => {
    const key = ref.draft.codec.decode(name.slice(1))
    if (typeof key !== "object" || key === null || ref.isStandalone) return key
    ref.draft.afterCall((call) => {
      if (call === "query" || ref.places.get(name) === undefined) return
      if (ref.places.get(nodeName(kind, ref.draft.codec.encodeKey(key, "key"))) === undefined)
        throw new Unsupported(
          "an ORSet element or ORMap key",
          "was mutated in place, which is not supported. Remove the old element or key, then add the changed one",
        )
    })
    return key
  })
}
