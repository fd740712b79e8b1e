import type { CommandObserver, Stopwatch } from "@lockstep/actor"
import type { Build, Digest } from "@lockstep/core"
import type { ExecutionWitness } from "../../protocol/inspection.ts"
import type { QuorumSizes, ReplicaOptions } from "../../protocol/mode.ts"
import { type WatchdogOptions } from "../../protocol/stuck.ts"

export interface StateMachineReplicaOptions extends ReplicaOptions {
  /**
   * Overrides the quorum sizes. If the hosted classes have different modes, pass the largest sizes among
   * them. Default: the sizes of this mode.
   */
  readonly caution?: QuorumSizes
  /**
   * The build that this replica runs. If omitted, the replica takes no part in switching the group from one
   * build to another.
   */
  readonly build?: Build
  /**
   * If true, the replica executes even when the group's active build runs the same code on a different
   * JavaScript engine. Results may then differ between replicas.
   */
  readonly acceptsEngines?: boolean
  /**
   * If true, a new build takes over automatically once no replica runs the active build. The takeover happens
   * even if callers have received results that no checkpoint includes. Intended for development; in
   * production an operator makes this decision. With erasure coding, any code executes the log.
   */
  readonly mayWaive?: boolean
  /**
   * A message for operators, which is set if `build` may differ from the code that an earlier version of Lockstep has
   * run. The replica then answers nothing while the log does not name that code. See `UnrecordedCalls`.
   */
  readonly codeDoubt?: string | undefined
  /**
   * Log position of the entry that activated this replica's build. Set it if `restore` is a checkpoint taken
   * by the previous build. The replica then re-executes the entries between the checkpoint and this position.
   */
  readonly takesOverAt?: number
  /**
   * The version number of the framework's rules for executing commands. Applies only until the log names an
   * active build, which then determines the number. Default: the current version.
   */
  readonly semantics?: number
  /**
   * The header of the checkpoint on disk. Set only if this replica stores a single erasure-coded shard of
   * that checkpoint. The replica cannot restore its state from one shard, but it reads the class versions and
   * the active build from the header.
   */
  readonly shardOf?: Uint8Array
  /** The headers of all shards on disk. Their rosters may have certified a checkpoint that the latest has not. */
  readonly shardHeaders?: ReadonlyArray<Uint8Array>
  /**
   * 256 random bits, which this replica proposes if the partition has no secret yet. The shell must show them to nobody.
   * Without them, a partition may serve without a secret, and callers can then compute its random numbers.
   */
  readonly proposedSecret?: Digest
  /** An observer that the replica notifies when it executes a traced command. */
  readonly observer?: CommandObserver
  /** Measures how long commands take to execute. */
  readonly stopwatch?: Stopwatch
  /** See `OutboxOptions`. */
  readonly retainedFromMs?: (endedMs: number) => number
  /** Without it, the replica neither reads ahead for verdicts nor takes part in them. */
  readonly watchdog?: WatchdogOptions | undefined
  readonly witness?: ExecutionWitness | undefined
}
