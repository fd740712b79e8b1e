import type { StoredActors } from "../../protocol/inspection.ts"
import { actorRowId, actorRowIdPrefix } from "../../storage/row.ts"
import type { LeaderlessReplicaState } from "./replica-state.ts"

/** Returns the actors in this replica's own store. No other replica is asked. */
export function storedActorsOf({ store, placement, replica }: LeaderlessReplicaState): StoredActors {
  return {
    read: (type, key) => store.row(actorRowId(type, key)).state,
    owns: (type, key) => placement.ring.routeOf(actorRowId(type, key)).owners.includes(replica),
    keysOf(type) {
      const prefix = actorRowIdPrefix(type)
      return (bucket) =>
        [...store.tree.actors(bucket).keys()]
          .filter((id) => id.startsWith(prefix) && store.row(id).state.hasContent)
          .map((id) => id.slice(prefix.length))
    },
  }
}
