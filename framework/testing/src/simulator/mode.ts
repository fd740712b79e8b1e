import type { ReplicaId, Roster } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import type { CallerOptions } from "../cluster/caller.ts"
import type { ClassCopy } from "../cluster/client.ts"
import type { Fault } from "../faults/faults.ts"
import type { Judgement } from "../checkers/judgement.ts"
import type { Random } from "./random.ts"
import type { MembershipChange, Scenario, ScenarioLimits } from "./scenario.ts"
import type { Attendant } from "../cluster/surroundings.ts"
import type { Workload } from "../workloads/workload.ts"
import type { World } from "./world.ts"

/**
 * A way to replicate, as the simulator knows it: which worlds it draws, what it does in one, and how it judges what is left behind. All of that stands in the
 * folder of the mode, and `modes.ts` lists them.
 */
export interface SimulatedMode<Of extends Scenario = Scenario, Part extends ModeRun = ModeRun> {
  /** As the mode of production is called. */
  readonly kind: string
  /** What only its worlds do. */
  readonly workloads?: ReadonlyArray<Workload>
  draw(seed: number, limits: ScenarioLimits): Of
  /** The same scenario with less of what only this mode has, for shrinking. */
  smaller(scenario: Of): Iterable<Of>
  /** The mode of production, with the setting of this scenario. */
  replication(scenario: Of): ReplicationMode
  /** A world begins; it has no replicas yet. `random` is the world's own, to be forked. */
  join(world: World<Of>, random: Random): Part
  judge(run: Part): Judgement
  /** What led to a failure, for the author of a class. */
  story(run: Part): ReadonlyArray<string>
}

/** What a mode does while a world of its goes on. */
export interface ModeRun {
  /** How far apart the clocks of two of the log's leaders may be, milliseconds. */
  readonly logSkewMs: number
  /** How much longer than elsewhere callers may have to wait after the last fault, milliseconds. */
  readonly graceMs?: number
  /** How long the silence at the end lasts, milliseconds. Default: until the slowest message has arrived. */
  readonly quietMs?: number
  /** Who changes the roster, and tells clients of it, where that does not go through the log. */
  readonly operator?: { change(change: MembershipChange): void; readonly copy: Roster }
  /** How quick a replica's clock is in its next life. */
  drawClockRate(random: Random): number
  /** Somebody who goes with this replica. */
  attend(replica: ReplicaId, index: number): Attendant
  /** How a caller of a client asks. Default: for anything, and all queries see everything. */
  habits?(
    client: number,
    caller: number,
  ): Pick<CallerOptions, "isHopeless" | "isLong" | "onlyReads" | "reads">
  /** This client's copy of the classes. Default: the group's own. */
  copyOf?(client: string): ClassCopy | undefined
  /** A client sends this to a replica. It may never arrive. */
  asks?(replica: ReplicaId, bytes: Uint8Array): void
  /** The faults of the scenario are on the schedule: now those that are no {@link Fault}. */
  schedule?(): void
  /** A fault is due: it happens, unless that would be too much just now. */
  strike(fault: Fault, happen: Happen): void
  /** Whether one of these may come over this replica now, as a consequence of an earlier fault. */
  admits(kind: string, replica: number): boolean
  /** Whether operators may give this replica a vote. Default: yes. */
  mayVote?(replica: number): boolean
  /** Whether the group would go on without this replica, whatever it holds. Default: yes. */
  mayLeave?(replica: number): boolean
  /** The last fault is over. */
  heal?(): void
}

/** Lets a fault happen, and counts it: as it comes over any mode, or as `how` says, which tells what undoes it in the end. */
export type Happen = (fault: Fault, how?: (end: (undo: () => void) => void) => void) => void
