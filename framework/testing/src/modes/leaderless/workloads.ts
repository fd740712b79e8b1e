import { Command, define, Replicated } from "@lockstep/actor"
import type { Model, View } from "../../crdt/deeds.ts"
import { MULTI_MASTER_WORKLOADS } from "../../crdt/workloads.ts"
import type { Workload } from "../../workloads/workload.ts"

type Modelled = Workload & { readonly model: Model }

/**
 * Skewed key distribution. Actor "a" grows large enough to be sent as deltas. The last keys are called so
 * rarely that only repair updates them.
 */
const KEYS = ["a", "a", "a", "a", "a", "a", "b", "b", "c", "d", "e"]

/**
 * The CRDT workloads adapted for the leaderless mode: more actors, more queries, and a command that changes
 * nothing.
 */
export const LEADERLESS_WORKLOADS = {
  crdt: spread(MULTI_MASTER_WORKLOADS.crdt),
  "last-write-wins": spread(MULTI_MASTER_WORKLOADS["last-write-wins"]),
} as const

function spread(workload: Modelled): Modelled {
  const { type, mode } = define(workload.actorClass)
  const Base = workload.actorClass as new () => { look(): View } // both classes have this query

  @Replicated({ name: type, version: 1, mode })
  class Confirming extends Base {
    @Command()
    confirm(): View {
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
