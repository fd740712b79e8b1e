import { Command, defineActor, Replicated } from "@lockstep/actor"
import type { CrdtModel, CrdtWorkloadQueryResult } from "../../crdt/write-ops.ts"
import { CRDT_WORKLOADS, DELETING_WORKLOADS } from "../../crdt/workloads.ts"
import type { Workload } from "../../workloads/workload.ts"

type ModelledWorkload = Workload & { readonly model: CrdtModel }

/**
 * The actor keys from which each call picks one at random. Some keys are repeated so that they are picked
 * more often. Actor "a" grows so large that replicas send deltas instead of its full state. Actors "c", "d"
 * and "e" are called so rarely that only background repair between replicas updates their stale copies.
 */
const KEYS = ["a", "a", "a", "a", "a", "a", "b", "b", "c", "d", "e"]

/**
 * The CRDT workloads adapted for the leaderless mode: more actors, more queries, and a command that changes
 * nothing.
 */
export const LEADERLESS_WORKLOADS = {
  crdt: adaptForLeaderless(CRDT_WORKLOADS.crdt),
  "last-write-wins": adaptForLeaderless(CRDT_WORKLOADS["last-write-wins"]),
  "crdt-deleting": adaptForLeaderless(DELETING_WORKLOADS.crdt),
  "last-write-wins-deleting": adaptForLeaderless(DELETING_WORKLOADS["last-write-wins"]),
} as const

function adaptForLeaderless(workload: ModelledWorkload): ModelledWorkload {
  const { type, mode } = defineActor(workload.actorClass)
  const Base = workload.actorClass as new () => { look(): CrdtWorkloadQueryResult } // both classes have this query

  @Replicated({ name: type, version: 1, mode })
  class Confirming extends Base {
    @Command()
    confirm(): CrdtWorkloadQueryResult {
      return this.look()
    }
  }

  return {
    ...workload,
    actorClass: Confirming,
    name: `${workload.name}-spread`,
    next: (random) => ({
      ...(random.chance(0.3)
        ? { member: random.pick(["look", "look", "confirm"]), args: [] }
        : workload.next(random)),
      key: random.pick(KEYS),
    }),
  }
}
