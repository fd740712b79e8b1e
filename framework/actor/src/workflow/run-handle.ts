/** A run of a workflow. The run goes on without its handle, and `client.run(id)` returns another one. */
export interface RunHandle<Result = unknown> {
  /** Identifies the run to any client, the gateway and the command line. Holds the actor's key. */
  readonly id: string
  /**
   * Waits until the run has ended, and returns its result. Rejects with an ActorError if the run has failed, with the
   * code `Cancelled` or `Terminated` if it was ended that way, and with `UnknownRun` if it has been forgotten.
   * Aborting `signal` ends only the wait.
   */
  result(options?: { readonly signal?: AbortSignal }): Promise<Result>
  /** Returns the run's state, and the steps that it waits for. */
  status(): Promise<RunStatus>
  /** Asks the run to stop and to undo its steps. Returns at once. Does nothing if the run has ended. */
  cancel(): Promise<RunStatus>
}

/**
 * - `"running"`: the run waits for a step.
 * - `"compensating"`: it has failed or was cancelled, and undoes its steps.
 * - `"suspended"`: it waits for corrected code or for an operator.
 * - `"completed"`, `"failed"`, `"cancelled"` and `"terminated"`: it has ended.
 */
export type RunState =
  | "running"
  | "compensating"
  | "suspended"
  | "completed"
  | "failed"
  | "cancelled"
  | "terminated"

/** All states of a run. A stored run holds the index of its state, so a new state goes at the end. */
export const RUN_STATES = [
  "running",
  "compensating",
  "suspended",
  "completed",
  "failed",
  "cancelled",
  "terminated",
] as const satisfies ReadonlyArray<RunState>

/** A run at one position of the log. */
export interface RunStatus {
  /** The run's id. */
  readonly id: string
  /** The name of the workflow's method. */
  readonly workflow: string
  /** The workflow's version when the run began. */
  readonly version: number
  /** Whether the run is open, or how it has ended. */
  readonly state: RunState
  /** The time at which the run began, in milliseconds since the Unix epoch. */
  readonly startedMs: number
  /** The time at which it ended. Absent while it is open. */
  readonly endedMs?: number
  /** The number of steps that have begun. */
  readonly stepCount: number
  /** The steps that have begun and not ended, up to 100. */
  readonly waitsFor: ReadonlyArray<RunStep>
  /** The result of a completed run. */
  readonly result?: unknown
  /**
   * The error of a run that has ended otherwise. `isDefect` and `isException` are true as in an ActorError.
   */
  readonly error?: {
    readonly code: string
    readonly data: unknown
    readonly isDefect?: boolean
    readonly isException?: boolean
  }
  /** The reason why the run is suspended. */
  readonly mismatch?: string
}

/** The kinds of steps that a history records. `all`, `race` and `undo` only arrange them. */
export type StepKind = "call" | "child" | "sleep" | "until" | "effect"

/** One step of a run. */
export interface RunStep {
  /** Steps are numbered from 1, in the order in which they began. */
  readonly number: number
  /** The kind of step. */
  readonly kind: StepKind
  /** The actor and method of a call, such as `Wallet("ada").charge`, or the name of an effect. Otherwise empty. */
  readonly target: string
  /** Whether the step is part of a compensation. */
  readonly isUndo: boolean
  /** The time at which the step began. */
  readonly startedMs: number
  /** The time at which it ended. Absent while it is open. */
  readonly endedMs?: number
  /** The end of a sleep, or the timeout of an `until`. */
  readonly dueMs?: number
  /** The error's code, if the step has failed. For an open effect, that of its last failed attempt. */
  readonly error?: string
  /** The number of an open effect's current attempt. */
  readonly attempt?: number
}
