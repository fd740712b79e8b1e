import type { Model } from "../multi-master/deeds.ts"
import { MULTI_MASTER_WORKLOADS } from "../multi-master/workloads.ts"
import type { Workload } from "../workload.ts"

type Modelled = Workload & { readonly model: Model }

/** One actor grows large enough to travel as deltas, and some are so seldom called that only repair brings them up to date. */
const KEYS = ["a", "a", "a", "a", "a", "a", "b", "b", "c", "d", "e"]

/** Those of the multi-master mode, with more actors and more queries. */
export const LEADERLESS_WORKLOADS = {
  crdt: spread(MULTI_MASTER_WORKLOADS.crdt),
  "last-write-wins": spread(MULTI_MASTER_WORKLOADS["last-write-wins"]),
} as const

function spread(workload: Modelled): Modelled {
  return {
    ...workload,
    name: `${workload.name}-spread`,
    next: (random) => ({
      ...(random.chance(0.25) ? { member: "look", args: [] } : workload.next(random)),
      key: random.pick(KEYS),
    }),
  }
}
