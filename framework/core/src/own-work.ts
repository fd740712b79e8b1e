/**
 * Tells the watchdog which work the main thread is doing. _Own work_ is the decoding, copying, checking and encoding
 * of an actor. Its cost follows the actor's size, so it does not count against a call. The watchdog reads these
 * fields on top of the running code, which is why they need no shared memory.
 */
export const ownWork = {
  isRunning: false,
  /** True while own work does not renew the limit of time, because all calls of a transaction share it. */
  isInTransaction: false,
  /** Counts the changes between own work and other work. */
  switches: 0,
  /** Counts the earlier calls and steps that replays have begun. Each has its own limits, as it had the first time. */
  repeats: 0,
}

/** User code must not be able to call this without end, because each call renews the limits. */
export function asOwnWork<Result>(work: () => Result): Result {
  return ownWork.isRunning ? work() : switched(work)
}

/** Runs user code that own work may need: a value class, or the traps of a proxy. */
export function outsideOwnWork<Result>(code: () => Result): Result {
  return ownWork.isRunning ? switched(code) : code()
}

function switched<Result>(work: () => Result): Result {
  const { isRunning } = ownWork
  ownWork.isRunning = !isRunning
  ownWork.switches++
  try {
    return work()
  } finally {
    ownWork.isRunning = isRunning
    ownWork.switches++
  }
}
