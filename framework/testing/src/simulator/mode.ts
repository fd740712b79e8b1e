import type { ReplicaId, Roster } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import type { SimulatedCallerOptions } from "../cluster/caller.ts"
import type { ClientModeOverride } from "../cluster/client.ts"
import type { Fault } from "../scenario/faults.ts"
import type { CheckReport } from "../checkers/check-report.ts"
import type { Random } from "../scheduler/random.ts"
import type { Scenario, ScenarioConstraints } from "../scenario/scenario.ts"
import type { MembershipChange } from "../cluster/operator.ts"
import type { SimulatedReplicaHooks } from "../cluster/replica-environment.ts"
import type { Workload } from "../workloads/workload.ts"
import type { PhasedWorld, World } from "./world.ts"

/**
 * A replication mode's plug-in for the simulator: generates scenarios, takes part in a run, and checks the
 * result. Each mode has a folder in `modes/` and is listed in `modes/index.ts`.
 */
export interface SimulatedMode<
  Of extends Scenario = Scenario,
  Part extends ModeSpecificRunHooks = ModeSpecificRunHooks,
> {
  /**
   * Name of the replication mode that this plug-in simulates, such as `"leaderless"`. Equals the `kind`
   * property of the production mode.
   */
  readonly kind: string
  /** Workloads that only this mode runs. */
  readonly workloads?: ReadonlyArray<Workload>
  generate(seed: number, limits: ScenarioConstraints): Of
  /**
   * Returns variants of the scenario with simpler mode-specific settings. The simulator tries these variants
   * when it minimises a failing scenario.
   */
  shrinkCandidates(scenario: Of): Iterable<Of>
  /**
   * Returns the real replication mode object, as an application would create it, with the options that this
   * scenario specifies.
   */
  replication(scenario: Of): ReplicationMode
  /**
   * Creates the mode-specific state and hooks for one simulated run. Called before the replicas in `world`
   * are created. `random` is shared with the rest of the simulation, so call `random.fork()` instead of
   * drawing numbers from it directly.
   */
  createRun(world: World<Of>, random: Random): Part
  check(run: Part): CheckReport
  /** Returns lines that tell the author of a class what led to a failure. */
  explainFailure(run: Part): ReadonlyArray<string>
}

/** The mode-specific behaviour and state of one simulated run. */
export interface ModeSpecificRunHooks {
  /**
   * Maximum difference between the clocks of two successive leaders of the log's server cluster. Entry
   * timestamps can jump by this much when the leader changes.
   */
  readonly logSkewMs: number
  /** Extra time that callers get to finish after the last fault. */
  readonly graceMs?: number
  /**
   * Length of the final phase of the run, in which no calls are made and no faults are injected. The default
   * is long enough for the slowest message to arrive.
   */
  readonly quietMs?: number | undefined
  /**
   * A simulated operator that changes the roster and supplies the roster to clients. Set in placed groups, and in
   * replication modes that do not record roster changes in the log.
   */
  readonly operator?: { change(change: MembershipChange): void; readonly copy: Roster }
  /**
   * Returns a random speed for a replica's clock, where 1 is the speed of simulated time. Called each time a
   * replica starts.
   */
  generateClockRate(random: Random): number
  /** Creates the mode-specific hooks for one replica. */
  hooksFor(replica: ReplicaId, index: number): SimulatedReplicaHooks
  /**
   * Returns the options for one simulated caller, which is one of several concurrent sources of calls within
   * a client. By default, a caller sends both commands and queries, and its queries are linearizable.
   */
  callerOptions?(
    client: number,
    caller: number,
  ): Pick<SimulatedCallerOptions, "isHopeless" | "isLong" | "onlyReads" | "reads">
  /**
   * Returns the version of the actor classes that this client uses, to simulate a client that declares a
   * different replication mode than the replicas. By default, a client uses the same classes as the replicas.
   */
  classCopyOf?(client: string): ClientModeOverride | undefined
  /** Returns the name of this client's caller. Default: the client's own name. */
  callerOf?(client: string): string | undefined
  /** Called when a client sends a request to a replica. The request may still be lost. */
  onRequest?(replica: ReplicaId, bytes: Uint8Array): void
  /** Called after the scenario's faults are scheduled, to schedule events that are not a {@link Fault}. */
  schedule?(): void
  /**
   * Called at a fault's scheduled time. The implementation injects the fault by calling `applyFault`, or
   * skips the fault if the group could not tolerate it at that moment.
   */
  inject(fault: Fault, applyFault: ApplyFault): void
  /**
   * Returns whether a fault of this kind may damage this replica now. The simulator calls this method for
   * faults that do their damage some time after they start, such as a disk rollback.
   */
  allowsFault(kind: string, replica: number): boolean
  /** Called before an empty folder replaces this replica's disk. */
  onUnmount?(replica: number): void
  /** Returns whether an operator may make this replica a voter. Default: true. */
  mayVote?(replica: number): boolean
  /** Returns whether the group can continue without this replica and its data. Default: true. */
  mayLeave?(replica: number): boolean
  /** Called when the fault phase ends, to undo mode-specific faults. */
  heal?(): void
  /** Called before the quiet phase, to let an operator complete its work. It may run the clock, and make calls. */
  complete?(): void
  /** Called after the quiet phase, to bring work that never ends to a halt. It may run the clock. */
  finish?(): void
  /** Further partitions that run on this world's clock. Their faults begin and end together with its own. */
  readonly neighbours?: ReadonlyArray<PhasedWorld>
  /** Replaces the phases after the faults. The callers have stopped, and the implementation runs the clock. */
  settle?(): void
}

/**
 * Injects a fault and counts it in the run's statistics. Without `how`, the simulator uses its standard
 * implementation for the fault's kind.
 *
 * `how` is a custom implementation of the fault. It receives a function `end`, with which it can register a
 * cleanup function. The simulator calls the cleanup function when the fault's duration is over.
 */
export type ApplyFault = (fault: Fault, how?: (end: (undo: () => void) => void) => void) => void
