import { isDeepStrictEqual } from "node:util"
import { Diverged, LockstepError, NoQuorum, OutcomeUnknown, SessionExpired } from "@lockstep/core"
import { type Client, isAnswered } from "@lockstep/runtime"

/** Errors after which the command may or may not take effect. */
type Undecided = NoQuorum | OutcomeUnknown | Diverged

/** The command that an Effect sends to an actor each time it runs. */
export interface Commanded {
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
const ended = new WeakMap<LockstepError, Attempts>()

/**
 * Metadata that `Effect.retry` provides to an attempt and everything started in it. Each attempt gets a new
 * object, whose `input` is the failure being retried.
 */
export interface Retrying {
  readonly input: unknown
}

/**
 * Total number of interruptions. `interruptionsAtStart` records this count at an attempt's first call,
 * because a later interruption cannot have caused that attempt.
 */
let interruptions = 0
const begun = new WeakMap<Retrying, number>()
/**
 * Retry attempts that have already been failed with SessionExpired. Further calls in such an attempt are new
 * commands.
 */
const told = new WeakSet<Retrying>()

/**
 * Tracks the runs of one command Effect. If a run sent the command but got no result, the next run waits for
 * that command. Sending another would execute it twice.
 */
export class Attempts {
  readonly #command: Commanded
  readonly #undecided = new Set<Undecided>()
  readonly #interrupted: Array<{ readonly run: Promise<unknown>; readonly nth: number }> = []

  constructor(command: Commanded) {
    this.#command = command
  }

  async run(retrying: Retrying): Promise<unknown> {
    try {
      return await this.#next(retrying)
    } catch (cause) {
      if (isUndecided(cause)) this.#undecided.add(cause)
      if (isUndecided(cause) || cause instanceof SessionExpired) ended.set(cause, this)
      throw cause
    }
  }

  /** Records a run whose fiber was interrupted, so that a retry can wait for it. */
  interrupted(run: Promise<unknown>): void {
    this.#interrupted.push({ run, nth: ++interruptions })
    if (this.#interrupted.length > INTERRUPTED_MAX) void this.#interrupted.shift()
  }

  #next(retrying: Retrying): Promise<unknown> {
    const { client, idempotencyKey, send } = this.#command
    const error = originOf(retrying.input)
    const before = error && ended.get(error)
    // A retried program creates new Effects, so match the command by value.
    if (error !== undefined && before !== undefined && before.#isSame(this.#command)) {
      if (isUndecided(error) && before.#take(error)) return client.retry(error)
      if (error instanceof SessionExpired && idempotencyKey === undefined && !told.has(retrying)) {
        told.add(retrying)
        return Promise.reject(error)
      }
    }
    const left = [...this.#undecided].findLast((one) => this.#take(one))
    if (left !== undefined) return client.retry(left)
    const isInterrupted = retrying.input instanceof Error && error === undefined // for example by a timeout
    return (isInterrupted ? this.#takeInterrupted(retrying) : undefined) ?? send()
  }

  /** Removes and returns the latest run that was interrupted before this retry attempt began. */
  #takeInterrupted(retrying: Retrying): Promise<unknown> | undefined {
    const since = begun.get(retrying) ?? interruptions
    begun.set(retrying, since)
    const index = this.#interrupted.findLastIndex(({ nth }) => nth <= since)
    return index < 0 ? undefined : this.#interrupted.splice(index, 1)[0]?.run
  }

  #isSame({ client, callee, idempotencyKey, args }: Commanded): boolean {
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
  #take(error: Undecided): boolean {
    return this.#undecided.delete(error) && !isAnswered(error)
  }
}

function isUndecided(error: unknown): error is Undecided {
  return error instanceof NoQuorum || error instanceof OutcomeUnknown || error instanceof Diverged
}

/** Finds the LockstepError in a failure's `cause` chain. */
function originOf(failure: unknown): LockstepError | undefined {
  let error = failure
  for (let depth = 0; depth < 8 && error instanceof Error; depth++) {
    if (error instanceof LockstepError) return error
    error = error.cause
  }
  return undefined
}
