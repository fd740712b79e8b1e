import { SESSION_LIMITS, type SessionLimits } from "@lockstep/core"
import { Random } from "./random.ts"

/**
 * Generates session table limits with at most `sessionsMax` sessions.
 *
 * Some seeds retain so few results that a resent batch often finds its result evicted. Others allow so few
 * bytes of unsettled results per client that commands are postponed. Uses a separate generator, so that it
 * does not shift the scenario's other random choices.
 */
export function generateSessionLimits(seed: number, sessionsMax = SESSION_LIMITS.sessionsMax): SessionLimits {
  const random = new Random(`answers ${seed}`)
  const limits = { ...SESSION_LIMITS, sessionsMax }
  if (random.chance(0.1)) return { ...limits, answerBytesTotalMax: random.integer(400, 4000) }
  return random.chance(0.1) ? { ...limits, answerBytesMax: random.integer(1, 50) } : limits
}

/**
 * Returns whether these limits are so tight that a batch's outcome may become unknowable, because the
 * replicas or the client drop it to free space.
 */
export function mayForgetBatches(limits: SessionLimits): boolean {
  const { sessionsMax, answerBytesMax, answerBytesTotalMax } = SESSION_LIMITS
  return (
    limits.sessionsMax < sessionsMax ||
    limits.answerBytesMax < answerBytesMax ||
    limits.answerBytesTotalMax < answerBytesTotalMax
  )
}
