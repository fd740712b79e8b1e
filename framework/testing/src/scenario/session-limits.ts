import { SESSION_LIMITS, type SessionLimits } from "@lockstep/core"
import { Random } from "../scheduler/random.ts"

/**
 * Generates random limits for the replicas' table of client sessions. The table holds at most `sessionsMax`
 * sessions, and retains each client's results until the client confirms receipt.
 *
 * Some seeds get a very small limit on the total size of all retained results. Replicas then often evict a
 * result before the client resends its request. Other seeds get a very small limit per client. Replicas then
 * postpone a client's commands until the client has confirmed its earlier results.
 *
 * This function uses its own random generator, so it does not affect the scenario's other random choices.
 */
export function generateSessionLimits(seed: number, sessionsMax = SESSION_LIMITS.sessionsMax): SessionLimits {
  const random = new Random(`answers ${seed}`)
  const limits = { ...SESSION_LIMITS, sessionsMax }
  if (random.chance(0.1)) return { ...limits, answerBytesTotalMax: random.integer(400, 4000) }
  return random.chance(0.1) ? { ...limits, answerBytesMax: random.integer(1, 50) } : limits
}

/**
 * Returns whether the session limits are tighter than the defaults. With such limits, a caller may never
 * learn the outcome of a batch of commands, because the replicas or the client discard the batch's results to
 * free space.
 */
export function canSessionLimitsEvictResults(limits: SessionLimits): boolean {
  const { sessionsMax, answerBytesMax, answerBytesTotalMax } = SESSION_LIMITS
  return (
    limits.sessionsMax < sessionsMax ||
    limits.answerBytesMax < answerBytesMax ||
    limits.answerBytesTotalMax < answerBytesTotalMax
  )
}
