import type { ExecutionResult, ExecutionRequest } from "@lockstep/actor"
import { decodeOutcomes } from "@lockstep/core"
import { compareHlcTimestamps } from "@lockstep/replication"
import { VersionVector, type WriterId } from "@lockstep/replication/crdt"
import { type WriteOp, DELETE_ACT, isCrdtWorkloadCommandResult } from "../../crdt/write-ops.ts"

const COUNTER_ACTS: ReadonlySet<string> = new Set(["forget", "count", DELETE_ACT])

/**
 * Records every execution of a command for the checkers, whether or not the execution took effect. The
 * recorder does not trust the metadata that replicas store. Instead, the recorder computes each write's id
 * (writer and sequence number) and timestamp independently. Its inputs are the writes that the command saw
 * and the clock of the executing replica.
 */
export class WriteOpRecorder {
  readonly ops = new Map<string, WriteOp>()
  /**
   * The writes that replicas may have pruned. A write is added when its author (the replica that made the
   * write) makes a later write that causally depends on the first one.
   */
  readonly prunable = new VersionVector()

  add(
    execution: ExecutionRequest,
    { outcomes }: ExecutionResult,
    { wallMs, isAfterLoss }: { readonly wallMs: number; readonly isAfterLoss: boolean },
  ): void {
    if (execution.writer === undefined) return
    const writer = execution.writer as WriterId // set by the coordinator
    const reports = decodeOutcomes(outcomes, execution.commands.length).flatMap((outcome) =>
      outcome._tag === "Returned" && isCrdtWorkloadCommandResult(outcome.value) ? [outcome.value] : [],
    )
    for (const ofActor of Map.groupBy(reports, ({ key }) => key).values()) {
      const after = new VersionVector()
      let stamp = { ms: Math.floor(wallMs), count: 0, writer }
      for (const cause of this.lookUp(ofActor[0]?.saw ?? [])) {
        const next = { ms: cause.stamp.ms, count: cause.stamp.count + 1, writer }
        if (compareHlcTimestamps(next, stamp) > 0) stamp = next
        after.raise(cause.dot)
      }
      this.prunable.raise({ writer, seq: after.last(writer) })
      const dot = { writer, seq: after.last(writer) + 1 }
      for (const [index, report] of ofActor.entries())
        this.ops.set(report.deed, {
          ...report,
          saw: new Set(report.saw),
          dot,
          after,
          stamp,
          index,
          isAfterLoss: isAfterLoss && COUNTER_ACTS.has(report.act), // this mode never prunes assignments
        })
    }
  }

  lookUp(names: Iterable<string>): ReadonlyArray<WriteOp> {
    return Array.from(names, (name) => this.ops.get(name)).filter((deed) => deed !== undefined)
  }
}
