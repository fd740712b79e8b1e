import type { ExecutionResult, ExecutionRequest } from "@lockstep/actor"
import { decodeOutcomes } from "@lockstep/core"
import { compareHlcTimestamps } from "@lockstep/replication"
import { VersionVector, type WriterId } from "@lockstep/replication/crdt"
import { type WriteOp, isCrdtWorkloadCommandResult } from "../../crdt/write-ops.ts"

/**
 * Records every execution of a command, whether or not it took effect. The recorder computes each write's dot
 * (writer id and sequence number) and timestamp itself, from the writes that the command saw and from the
 * executing replica's clock. It does not rely on the data that the replicas store.
 */
export class WriteOpRecorder {
  readonly ops = new Map<string, WriteOp>()
  /**
   * The writes that may have been compacted. A write is included once the replica that made it has made a
   * later write that depends on it.
   */
  readonly compactable = new VersionVector()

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
      this.compactable.raise({ writer, seq: after.last(writer) })
      const dot = { writer, seq: after.last(writer) + 1 }
      for (const [index, report] of ofActor.entries())
        this.ops.set(report.deed, {
          ...report,
          saw: new Set(report.saw),
          dot,
          after,
          stamp,
          index,
          isAfterLoss: isAfterLoss && report.act === "forget", // this mode never compacts assignments
        })
    }
  }

  lookUp(names: Iterable<string>): ReadonlyArray<WriteOp> {
    return Array.from(names, (name) => this.ops.get(name)).filter((deed) => deed !== undefined)
  }
}
