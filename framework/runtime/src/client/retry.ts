import { ActorError, Diverged, LockstepError, NoQuorum, OutcomeUnknown } from "@lockstep/core"
import type { Request } from "./waiting.ts"

/** The part of a client that sends and retries calls. */
interface Sender {
  readonly isClosed: boolean
  invoke(...request: Request): Promise<unknown>
  retry(number: number, request: Request): Promise<unknown>
}

/** A call that ended in an error. */
interface FailedCall {
  readonly sender: Sender
  readonly request: Request
  /** The result of the retry, once one has started. Shared by all retries with the same error. */
  again?: Promise<unknown> | undefined
  /** The error of the retry, if its outcome was also unknown. */
  undecided?: LockstepError
  isAnswered?: boolean
}

const calls = new WeakMap<LockstepError, FailedCall>()

/** Associates an error with its call for {@link retry}, until the error is garbage collected. */
export function remember(error: LockstepError, sender: Sender, request: Request): void {
  calls.set(error, { sender, request })
}

/**
 * Resumes the call that failed with `error` under its original command number, or sends it if it was never
 * sent. Replicas that have recorded that number do not apply the command again. Outside `stateMachine` mode
 * the method may still run again, for example if its first run was lost in a failover: see `Client.retry`.
 *
 * Concurrent and later retries with the same error share one attempt and its result, so replicas need not
 * retain the result. Rejects with `error` itself if the client is closed, or if the call is already decided
 * or its session has expired: another attempt would then be a new command.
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

/** Whether a retry has since obtained the result of the call that failed with `error`. */
export function isAnswered(error: LockstepError): boolean {
  const failure = calls.get(error)
  if (failure?.undecided !== undefined) return isAnswered(failure.undecided)
  return failure?.isAnswered === true
}

function isUndecided(error: unknown): error is NoQuorum | OutcomeUnknown | Diverged {
  return error instanceof NoQuorum || error instanceof OutcomeUnknown || error instanceof Diverged
}
