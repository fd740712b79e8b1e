/** @internal An operator's request for the recent calls of a group's replicas. */
export interface ActivityQuery {
  /** The `clockMs` of each replica's previous report. The replica leaves out what that report has covered. */
  readonly activity: Readonly<Record<string, number>>
  /** Asks only for `actors`, and starts no recording of calls. */
  readonly onlyActors?: boolean
}

/** @internal One replica's answer to an {@link ActivityQuery}. Times are on the replica's clock. */
export interface ActivityReport {
  readonly clockMs: number
  /** True if all replicas execute, and so report, the same calls. */
  readonly isShared: boolean
  /** True if `calls`, `errors` and `actors` are withheld, because the query lacks the operator's proof. */
  readonly isWithheld: boolean
  readonly calls: ReadonlyArray<ExecutedCall>
  readonly errors: ReadonlyArray<ThrownError>
  /** The replica's busiest actors. */
  readonly actors: ReadonlyArray<BusyActor>
  /** A later report replaces a second that has changed. */
  readonly seconds: ReadonlyArray<ActivitySecond>
}

/** @internal An actor with a large share of a replica's recent calls, messages and timers. */
export interface BusyActor {
  readonly partition: number
  readonly type: string
  readonly key: string
  /** An estimate from a sample. */
  readonly callsPerSecond: number
}

/** @internal Identifies an execution. Replicas that execute the same log entry give it the same `id`. */
export interface ExecutionIdentity {
  readonly id: string
  readonly timeMs: number
  /** The actor's class. */
  readonly type: string
  readonly key: string
  readonly method: string
  /** The caller's name in the manifest, or else its client id. For a message or a timer: the sending actor. */
  readonly caller: string
  readonly traceId?: string | undefined
}

/** @internal */
export interface ExecutedCall extends ExecutionIdentity {
  readonly kind: "command" | "query" | "message" | "timer"
  /** The time that a replica took to execute the call. */
  readonly durationMs: number
  /** `threw` is an ActorError, and `failed` any other exception. `refused` is a refusal by Lockstep. */
  readonly outcome: "returned" | "threw" | "failed" | "refused"
  /** The ActorError's code, the exception's name, or the reason of the refusal. */
  readonly code?: string | undefined
}

/** @internal An exception other than an ActorError. For a run's code and effects, `id` contains the run's token. */
export interface ThrownError extends ExecutionIdentity {
  /** The exception's name and message, followed by its stack. */
  readonly stack: string
}

/** @internal The calls of one second. `calls` is exact. The other fields describe the sampled calls. */
export interface ActivitySecond {
  /** Seconds since the Unix epoch. */
  readonly second: number
  readonly calls: number
  /** Divides `calls` among the partitions. */
  readonly partitions: ReadonlyArray<readonly [partition: number, calls: number]>
  /** False if the sample holds every call. */
  readonly isSampled: boolean
  readonly failed: number
  /** A histogram. Its counts add up to the number of sampled calls. */
  readonly latencies: ReadonlyArray<readonly [ms: number, count: number]>
}

/** @internal The number of seconds that a replica keeps. */
export const ACTIVITY_SECONDS_MAX = 300
/** @internal The number of calls that a replica keeps. */
export const RECENT_CALLS_MAX = 200
/** @internal The number of errors that a replica keeps. */
export const RECENT_ERRORS_MAX = 50
/** @internal The number of actors that are listed as the busiest. */
export const BUSIEST_ACTORS_MAX = 5
