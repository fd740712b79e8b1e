import type { CommandObserver, Stopwatch } from "@lockstep/actor"
import type { Build } from "@lockstep/core"
import type { QuorumSizes, ReplicaOptions } from "../../protocol/mode.ts"

export interface StateMachineReplicaOptions extends ReplicaOptions {
  /** The largest quorum sizes among the hosted classes, if their modes differ. Default: this mode's own. */
  readonly caution?: QuorumSizes
  /** The build that this replica runs. If omitted, the replica takes no part in build cutovers. */
  readonly build?: Build
  /**
   * Execute even if the active build has the same code on a different engine, although results may then
   * differ.
   */
  readonly acceptsEngines?: boolean
  /**
   * Automatically give up uncertified results once no replica runs the active build. For development, where
   * there is no operator to decide.
   */
  readonly mayWaive?: boolean
  /**
   * Position of the entry that activated this build. Set if `restore` is the previous build's checkpoint,
   * whose later entries this build re-executes.
   */
  readonly takesOverAt?: number
  /** The version of the execution rules until a build is active. Default: the current version. */
  readonly semantics?: number
  /**
   * Header of the checkpoint of which this replica stores a shard. The replica cannot start from it, but
   * reads the schema and build from it.
   */
  readonly shardOf?: Uint8Array
  /** Observes traced commands. */
  readonly observer?: CommandObserver
  /** Times commands. */
  readonly stopwatch?: Stopwatch
}
