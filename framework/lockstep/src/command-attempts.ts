import { isDeepStrictEqual } from "node:util"
import { Diverged, LockstepError, NoQuorum, OutcomeUnknown, SessionExpired } from "@lockstep/core"
import { type Client, isAnsweredByRetry } from "@lockstep/runtime"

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
 * Maximum number of interrupted runs remembered per Effect. The oldest are dropped, since no retry has
 * claimed them.
 */
const INTERRUPTED_MAX = 1024

/** Maps an error to the attempts of the Effect that failed with it. */
const attemptsByError = new WeakMap<LockstepError, CommandAttempts>()

/**
 * Metadata that `Effect.retry` provides to an attempt and everything started in it. Each attempt gets a new
 * object, whose `input` is the failure being retried.
 */
export interface RetryMetadata {
  readonly input: unknown
}

/**
 * Total number of interruptions. `interruptionsAtStart` records this count at an attempt's first call,
 * because a later interruption cannot have caused that attempt.
 */
let interruptions = 0
const interruptionsAtStart = new WeakMap<RetryMetadata, number>()
/**
 * Retry attempts that have already been failed with SessionExpired. Further calls in such an attempt are new
 * commands.
 */
const sawSessionExpired = new WeakSet<RetryMetadata>()

/**
 * Tracks the runs of one command Effect. If a run sent the command but got no result, the next run waits for
 * that command. Sending another would execute it twice.
 */
export class CommandAttempts {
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

  /** Records a run whose fiber was interrupted, so that a retry can wait for it. */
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
   * Claims an undecided command for this run. Returns false if it already has a result or another run has
   * claimed it.
   */
  #claim(error: UndecidedError): boolean {
    return this.#undecided.delete(error) && !isAnsweredByRetry(error)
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
