import type { ReplicaOptions, ReplicaOutput } from "../../protocol/mode.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import type { PaceMonitor } from "../../replica/pace-monitor.ts"
import type { ReplicaStore } from "./store.ts"
import type { PeerCapabilities } from "./peer-capabilities.ts"
import type { PrimaryBackupRules } from "./rules.ts"
import type { StallHistory } from "./stall-history.ts"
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
  readonly capabilities: PeerCapabilities
  readonly pace: PaceMonitor
  readonly stalls: StallHistory
  /** Whether the process is shutting down. */
  isLeaving: boolean
  /** The monotonic clock reading, in milliseconds, for the input that the replica is currently processing. */
  nowMs: number
  /** The wall clock reading for that input. Timers fire by the primary's wall clock. */
  wallMs: number
  /**
   * Number of batch executions that this process has started. The separate field `executed` counts individual
   * commands that have completed.
   */
  executions: number
  executed: number
  /** Number of messages and timers whose handlers have run in this process. */
  handledMessages: number
  /** Number of records discarded because a later primary did not have them. */
  truncated: number
  /** Number of commands acknowledged with fewer backups than `acknowledgements` requires. */
  degradedCommands: number
  /** Number of elections caused by an unresponsive primary since this replica started. */
  failovers: number
  /**
   * Queues actions, such as messages to send, for the I/O layer to perform after the replica has processed
   * the current input.
   */
  readonly emit: (...outputs: ReadonlyArray<ReplicaOutput>) => void
}
