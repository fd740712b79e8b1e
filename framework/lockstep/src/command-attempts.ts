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
 * Maximum number of interrupted runs that one command Effect remembers so that a retry can wait for them.
 * Beyond this limit, the oldest run is forgotten.
 */
const INTERRUPTED_MAX = 1024

/**
 * For each error of a failed command, the `CommandRetryTracker` object that tracks that command. Lets a retry
 * find the command from the error.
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
 * Number of command runs that have been interrupted in this process. `interruptionsAtStart` stores this count
 * when a retry attempt makes its first call. The attempt resumes only runs that were interrupted before then,
 * because a later interruption cannot be the reason for the retry.
 */
let interruptions = 0
const interruptionsAtStart = new WeakMap<RetryMetadata, number>()
/**
 * The `Effect.retry` attempts in which a call has already failed again with the SessionExpired error being
 * retried. Any further call in such an attempt is sent as a new command.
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

  /** Removes and returns the latest run that was interrupted before this retry attempt began. */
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
   * Reserves the right to retry the command that failed with `error`, whose outcome is unknown. Returns false
   * if another run of the Effect has already reserved it, or if a retry has already obtained the command's
   * result.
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
