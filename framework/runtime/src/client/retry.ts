import { hasIdempotencyKey } from "@lockstep/actor"
import { ActorError, Diverged, LockstepError, NoQuorum, OutcomeUnknown, SessionExpired } from "@lockstep/core"
import type { CallRequest } from "./pending-call.ts"

/** The part of a client that sends and retries calls. */
interface CallSender {
  readonly isClosed: boolean
  invoke(...request: CallRequest): Promise<unknown>
  retry(number: number, request: CallRequest): Promise<unknown>
}

/** A call that ended in an error. */
interface FailedCall {
  readonly sender: CallSender
  readonly request: CallRequest
  /**
   * The promise of this call's retry, or undefined if no retry has started. Repeated calls to `retry()` with
   * the same error share this promise.
   */
  retried?: Promise<unknown> | undefined
  /** The error with which the retry failed, if the retry also ended without a known outcome. */
  undecided?: LockstepError
  hasRetryObtainedResult?: boolean
}

const calls = new WeakMap<LockstepError, FailedCall>()

/**
 * Records which call failed with `error`, so that {@link retry} can resume the call when given only the
 * error. The record lasts until the error is garbage collected.
 */
export function rememberFailedCall(error: LockstepError, sender: CallSender, request: CallRequest): void {
  calls.set(error, { sender, request })
}

/** Whether the error is known to be that of a command without an idempotency key. */
export function isOfUnkeyedCommand(error: LockstepError): boolean {
  const request = calls.get(error)?.request
  return request?.[0].member.kind === "command" && !hasIdempotencyKey(request[1])
}

/**
 * Resumes the call that failed with `error`, under the call's original command number. If the call was never
 * sent, sends it now. Replicas that have recorded the command number do not apply the command again. Outside
 * `stateMachine` mode the method may still run again, for example if its first run was lost in a failover:
 * see `Client.retry`.
 *
 * All retries with the same error share one attempt and its result, so replicas need not retain the result.
 *
 * Rejects with `error` itself in three cases: the client is closed, the call's outcome is already known, or
 * the call's session has expired. In these cases, another attempt would be a new command.
 */
export async function retry(error: LockstepError): Promise<unknown> {
  const failure = calls.get(error)
  if (!isUndecided(error) || failure === undefined || failure.sender.isClosed) throw error
  const { sender, request, undecided } = failure
  if (undecided !== undefined) return retry(undecided)
  const retried = (failure.retried ??=
    error.command === undefined ? sender.invoke(...request) : sender.retry(error.command.number, request))
  try {
    const answer = await retried
    failure.hasRetryObtainedResult = true
    return answer
  } catch (cause) {
    failure.hasRetryObtainedResult = cause instanceof ActorError
    if (isUndecided(cause)) failure.undecided = cause
    else if (isRefusal(cause) && failure.retried === retried) failure.retried = undefined
    throw cause
  }
}

/** Returns the target of the call that failed with `error`. */
export function failedCalleeOf(error: LockstepError): CallRequest[0] | undefined {
  return calls.get(error)?.request[0]
}

/** Whether a retry has since obtained the result of the call that failed with `error`. */
export function hasRetryObtainedResult(error: LockstepError): boolean {
  const failure = calls.get(error)
  if (failure?.undecided !== undefined) return hasRetryObtainedResult(failure.undecided)
  return failure?.hasRetryObtainedResult === true
}

/** Whether this attempt has changed nothing, whatever an earlier call with its idempotency key has done. */
function isRefusal(error: unknown): boolean {
  if (!(error instanceof LockstepError) || error instanceof SessionExpired) return false
  return error.tookEffect !== "yes"
}

function isUndecided(error: unknown): error is NoQuorum | OutcomeUnknown | Diverged {
  return error instanceof NoQuorum || error instanceof OutcomeUnknown || error instanceof Diverged
}
