import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import type { ReplicaStore } from "./store.ts"
import type { PrimaryBackupRules } from "./rules.ts"
import type { TermTracker } from "./term-tracker.ts"
import type { Incarnation } from "./term-entry.ts"

/** State of a replica that is shared by its primary and backup roles. */
export interface ReplicaState {
  readonly options: ReplicaOptions
  readonly rules: PrimaryBackupRules
  readonly identity: Incarnation
  readonly logCursor: LogCursor
  readonly terms: TermTracker
  readonly store: ReplicaStore
  /** Whether the process is shutting down. */
  isLeaving: boolean
  /** Monotonic time of the current step. */
  nowMs: number
  /** Number of executions that this incarnation has started. `executed` counts the completed commands. */
  executions: number
  executed: number
  /** Number of records discarded because a later primary did not have them. */
  truncated: number
  /** Number of commands acknowledged with fewer backups than `acknowledgements` requires. */
  degradedCommands: number
  /** Number of elections caused by an unresponsive primary since this replica started. */
  failovers: number
  /** Adds outputs to the result of the current step. */
  readonly emit: (...outputs: ReadonlyArray<ReplicaOutput>) => void
}
