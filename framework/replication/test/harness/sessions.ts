import { ClientId, encodeSessionOpening, SESSION_LIMITS } from "@lockstep/core"
import type { Cluster } from "./cluster.ts"

/** Replicas that forget sessions, and answers, sooner than they do in production. */
export const FORGETFUL = { ...SESSION_LIMITS, sessionsMax: 100, answersMax: 200 }

/** A quarter of the room that there is in production for the answers of a session. */
export const LITTLE_ROOM = { ...SESSION_LIMITS, answerBytesMax: SESSION_LIMITS.answerBytesMax / 4 }

/** So many other clients open a session that `FORGETFUL` replicas have no room for those that were there, once they read that. */
export function crowdOut(cluster: Cluster): void {
  for (let i = 0; i <= FORGETFUL.sessionsMax; i++)
    cluster.put(encodeSessionOpening({ client: ClientId(`other-${i}`), number: 0 }))
}
