import { SESSION_LIMITS, type SessionLimits } from "@lockstep/core"
import { Random } from "./random.ts"

/**
 * Few sessions; room for so few answers that a batch which comes again is often not answered any more; or for so few bytes of those that a client
 * has not settled that commands are postponed. The latter two apart from the other draws: what a seed does otherwise stays as it is.
 */
export function drawSessionLimits(seed: number, sessionsMax = SESSION_LIMITS.sessionsMax): SessionLimits {
  const random = new Random(`answers ${seed}`)
  const limits = { ...SESSION_LIMITS, sessionsMax }
  if (random.chance(0.1)) return { ...limits, answerBytesTotalMax: random.integer(400, 4000) }
  return random.chance(0.1) ? { ...limits, answerBytesMax: random.integer(1, 50) } : limits
}

/** Whether it may be said of a batch that nobody knows any more what became of it: replicas forget it, or its client does, to make room there. */
export function forgets(limits: SessionLimits): boolean {
  const { sessionsMax, answerBytesMax, answerBytesTotalMax } = SESSION_LIMITS
  return (
    limits.sessionsMax < sessionsMax ||
    limits.answerBytesMax < answerBytesMax ||
    limits.answerBytesTotalMax < answerBytesTotalMax
  )
}
