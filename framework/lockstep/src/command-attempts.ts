import { isDeepStrictEqual } from "node:util"
import { Diverged, LockstepError, NoQuorum, OutcomeUnknown, SessionExpired } from "@lockstep/core"
import { type Client, hasRetryObtainedResult } from "@lockstep/runtime"

/** Errors after which the command may or may not take effect. */
type UndecidedError = NoQuorum | OutcomeUnknown | Diverged

/** The command that an Effect sends to an actor each time it runs. */
export interface CommandCall {
  readonly client: Client
  /** The actor class, the actor key and the method name. */
  readonly callee: ReadonlyArray<unknown>
  /** Key with which the actor deduplicates the command. */
  readonly idempotencyKey?: string | undefined
  readonly args: ReadonlyArray<unknown>
  readonly send: () => Promise<unknown>
}

/**
 * When a command's Effect is interrupted, the tracker keeps the pending result so that a retry can wait for
 * it. This is the maximum number of pending results kept per Effect. Beyond it, the oldest result is
 * forgotten.
 */
const INTERRUPTED_MAX = 1024

/**
 * Maps the error with which a command failed to that command's `CommandRetryTracker`. A retry receives only
 * the error, and uses this map to find the command.
 */
const attemptsByError = new WeakMap<LockstepError, CommandRetryTracker>()

/**
 * The metadata that `Effect.retry` makes available to all code running within one attempt. Each attempt gets
 * a new object, whose `input` is the error from the previous attempt.
 */
export interface RetryMetadata {
  readonly input: unknown
}

/**
 * Number of times that a command's Effect has been interrupted in this process. The count serves as a logical
 * clock.
 *
 * When a retry attempt makes its first call, `interruptionsAtStart` records the count. The attempt resumes
 * only commands that were interrupted before that moment. A later interruption cannot have caused the retry.
 */
let interruptions = 0
const interruptionsAtStart = new WeakMap<RetryMetadata, number>()
/**
 * The `Effect.retry` attempts that have already been given a repeated SessionExpired error.
 *
 * After a command fails with SessionExpired, the first identical call in the next attempt fails with the same
 * error and is not sent. The attempt is then added to this set, so that its further calls are sent as new
 * commands.
 */
const sawSessionExpired = new WeakSet<RetryMetadata>()

/**
 * Prevents a command from executing twice when its Effect is run again, for example by `Effect.retry`. If an
 * earlier run sent the command but got no result, the next run waits for the result of that same command
 * instead of sending a new one.
 */
export class CommandRetryTracker {
  readonly #command: CommandCall
  readonly #undecided = new Set<UndecidedError>()
  readonly #interrupted: Array<{ readonly run: Promise<unknown>; readonly nth: number }> = []

  constructor(command: CommandCall) {
    this.#command = command
  }

  async run(retry: RetryMetadata): Promise<unknown> {
    try {
      return await this.#next(retry)
    } catch (cause) {
      if (isUndecided(cause)) this.#undecided.add(cause)
      if (isUndecided(cause) || cause instanceof SessionExpired) attemptsByError.set(cause, this)
      throw cause
    }
  }

  /**
   * Remembers the pending result of a command whose Effect fiber was interrupted, so that a retry can wait
   * for that result instead of sending the command again.
   */
  interrupted(run: Promise<unknown>): void {
    this.#interrupted.push({ run, nth: ++interruptions })
    if (this.#interrupted.length > INTERRUPTED_MAX) void this.#interrupted.shift()
  }

  #next(retry: RetryMetadata): Promise<unknown> {
    const { client, idempotencyKey, send } = this.#command
    const error = lockstepErrorOf(retry.input)
    const previous = error && attemptsByError.get(error)
    // A retried program creates new Effects, so match the command by value.
    if (error !== undefined && previous !== undefined && previous.#isSameCommand(this.#command)) {
      if (isUndecided(error) && previous.#claim(error)) return client.retry(error)
      if (error instanceof SessionExpired && idempotencyKey === undefined && !sawSessionExpired.has(retry)) {
        sawSessionExpired.add(retry)
        return Promise.reject(error)
      }
    }
    const unclaimed = [...this.#undecided].findLast((one) => this.#claim(one))
    if (unclaimed !== undefined) return client.retry(unclaimed)
    const isInterrupted = retry.input instanceof Error && error === undefined // for example by a timeout
    return (isInterrupted ? this.#claimInterrupted(retry) : undefined) ?? send()
  }

  /**
   * Finds the most recent run of this command that was interrupted before the given retry attempt made its
   * first call. Removes that run from `#interrupted` and returns its pending result. Returns undefined if
   * there is no such run.
   */
  #claimInterrupted(retry: RetryMetadata): Promise<unknown> | undefined {
    const since = interruptionsAtStart.get(retry) ?? interruptions
    interruptionsAtStart.set(retry, since)
    const index = this.#interrupted.findLastIndex(({ nth }) => nth <= since)
    return index < 0 ? undefined : this.#interrupted.splice(index, 1)[0]?.run
  }

  #isSameCommand({ client, callee, idempotencyKey, args }: CommandCall): boolean {
    const own = this.#command
    return (
      own.client === client &&
      own.idempotencyKey === idempotencyKey &&
      isDeepStrictEqual([own.callee, own.args], [callee, args])
    )
  }

  /**
   * Reserves the retry of the command that failed with `error`, so that only one run of the Effect retries
   * it. Returns false if another run has already reserved the retry. Also returns false if an earlier retry
   * has already obtained the command's result.
   */
  #claim(error: UndecidedError): boolean {
    return this.#undecided.delete(error) && !hasRetryObtainedResult(error)
  }
}

function isUndecided(error: unknown): error is UndecidedError {
  return error instanceof NoQuorum || error instanceof OutcomeUnknown || error instanceof Diverged
}

/** Finds the LockstepError in a failure's `cause` chain. */
function lockstepErrorOf(failure: unknown): LockstepError | undefined {
  let error = failure
  for (let depth = 0; depth < 8 && error instanceof Error; depth++) {
    if (error instanceof LockstepError) return error
    error = error.cause
  }
  return undefined
}
