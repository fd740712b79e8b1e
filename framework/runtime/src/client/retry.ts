import { ActorError, Diverged, LockstepError, NoQuorum, OutcomeUnknown } from "@lockstep/core"
import type { Request } from "./waiting.ts"

/** Who sends calls, and waits for them again. */
interface Sender {
  readonly isClosed: boolean
  invoke(...request: Request): Promise<unknown>
  retry(number: number, request: Request): Promise<unknown>
}

/** A call that ended in an error. */
interface FailedCall {
  readonly sender: Sender
  readonly request: Request
  /** Where it was asked for again: what comes of that. */
  again?: Promise<unknown> | undefined
  /** What that ended with, where nobody knows what it came to. */
  undecided?: LockstepError
  isAnswered?: boolean
}

const calls = new WeakMap<LockstepError, FailedCall>()

/** Remembers which call an error is about, as long as somebody has the error. */
export function remember(error: LockstepError, sender: Sender, request: Request): void {
  calls.set(error, { sender, request })
}

/**
 * Waits again for the call that an error is about, under its own number. One that was never sent is sent now. However often it is asked for, at once or
 * later, it is one attempt with one answer, which the log need not remember.
 * Rejects with the same error where there is nothing to wait for: of what is decided, or forgotten, another attempt would be another command.
 */
export async function retry(error: LockstepError): Promise<unknown> {
  const failure = calls.get(error)
  if (!isUndecided(error) || failure === undefined || failure.sender.isClosed) throw error
  const { sender, request, undecided } = failure
  if (undecided !== undefined) return retry(undecided)
  const again = (failure.again ??=
    error.command === undefined ? sender.invoke(...request) : sender.retry(error.command.number, request))
  try {
    const answer = await again
    failure.isAnswered = true
    return answer
  } catch (cause) {
    failure.isAnswered = cause instanceof ActorError
    if (isUndecided(cause)) failure.undecided = cause
    else if (cause instanceof LockstepError && cause.tookEffect === "no" && failure.again === again)
      failure.again = undefined
    throw cause
  }
}

/** Whether the call that an error is about has an answer by now, because somebody has asked for it again. */
export function isAnswered(error: LockstepError): boolean {
  const failure = calls.get(error)
  if (failure?.undecided !== undefined) return isAnswered(failure.undecided)
  return failure?.isAnswered === true
}

function isUndecided(error: unknown): error is NoQuorum | OutcomeUnknown | Diverged {
  return error instanceof NoQuorum || error instanceof OutcomeUnknown || error instanceof Diverged
}
