import type { RunState } from "@lockstep/actor"

// This public type is apart from the readers, whose declarations the package leaves out.

/** What an action has done to one run, or would do in a dry run. */
export interface RunChange {
  /** The run's id. */
  readonly id: string
  /** The name of the actor's class. */
  readonly type: string
  /** The actor's key. */
  readonly key: string
  /** The name of the workflow's method. */
  readonly workflow: string
  /** The run's state shortly after the action. In a dry run, its present state. */
  readonly state: RunState
  /** The reason why the run is suspended in that state. */
  readonly mismatch?: string
  /** The reason why the action does not apply to the run. */
  readonly skipped?: string
  /** The id of the run that has restarted this one. */
  readonly restartedAs?: string
}
