import type { CommandObserver, Stopwatch } from "@lockstep/actor"
import type { Build } from "@lockstep/core"
import type { QuorumSizes, ReplicaOptions } from "../../protocol/mode.ts"

export interface StateMachineReplicaOptions extends ReplicaOptions {
  /**
   * Overrides the quorum sizes. If the hosted classes have different modes, pass the largest sizes among
   * them. Default: the sizes of this mode.
   */
  readonly caution?: QuorumSizes
  /** The build that this replica runs. If omitted, the replica takes no part in build cutovers. */
  readonly build?: Build
  /**
   * If true, the replica executes even when the group's active build runs the same code on a different
   * JavaScript engine. Results may then differ between replicas.
   */
  readonly acceptsEngines?: boolean
  /**
   * If true, a new build takes over automatically once no replica runs the active build, even if no
   * checkpoint covers the last results that callers received. Intended for development; in production an
   * operator makes this decision.
   */
  readonly mayWaive?: boolean
  /**
   * Log position of the entry that activated this replica's build. Set it if `restore` is a checkpoint taken
   * by the previous build. The replica then re-executes the entries between the checkpoint and this position.
   */
  readonly takesOverAt?: number
  /**
   * The version of the framework's command execution rules to use until the log names an active build.
   * Default: the current version.
   */
  readonly semantics?: number
  /**
   * The checkpoint header on disk, if this replica stores only an erasure-coded shard of that checkpoint. The
   * replica cannot restore its state from one shard, but it reads the schema and the active build from the
   * header.
   */
  readonly shardOf?: Uint8Array
  /** Is notified of the execution of traced commands. */
  readonly observer?: CommandObserver
  /** Measures how long commands take to execute. */
  readonly stopwatch?: Stopwatch
}
