import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import type { Past } from "../../replica/past.ts"
import type { Ledger } from "./ledger.ts"
import type { Rules } from "./rules.ts"
import type { Terms } from "./terms.ts"
import type { Life } from "./term-entry.ts"

/** State of a replica that is shared by its primary and backup roles. */
export interface ReplicaState {
  readonly options: ReplicaOptions
  readonly rules: Rules
  readonly life: Life
  readonly past: Past
  readonly terms: Terms
  readonly ledger: Ledger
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
  readonly say: (...outputs: ReadonlyArray<ReplicaOutput>) => void
}
