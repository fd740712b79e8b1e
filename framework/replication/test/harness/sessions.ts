import { ClientId, SESSION_LIMITS, CORE_ENTRIES } from "@lockstep/core"
import type { Cluster } from "./cluster.ts"

/** Limits that evict sessions and results sooner than in production. */
export const FORGETFUL = { ...SESSION_LIMITS, sessionsMax: 100, answersMax: 200 }

/** Limits with a quarter of the production capacity for a session's results. */
export const LITTLE_ROOM = { ...SESSION_LIMITS, answerBytesMax: SESSION_LIMITS.answerBytesMax / 4 }

/** Appends enough session openings to evict every existing session under the `FORGETFUL` limits. */
export function crowdOut(cluster: Cluster): void {
  for (let i = 0; i <= FORGETFUL.sessionsMax; i++)
    cluster.put(CORE_ENTRIES.encode("Opening", { client: ClientId(`other-${i}`), number: 0 }))
}
