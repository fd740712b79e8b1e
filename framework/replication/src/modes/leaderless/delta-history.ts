import type { Dot, VersionVector } from "../../crdt/version.ts"
import type { RowDelta } from "./update.ts"

/** Approximate memory overhead of a delta, excluding its operations. */
const OVERHEAD_BYTES = 256

/**
 * An actor's recent deltas as an immutable linked list, newest first. The list may have gaps: changes that
 * arrived as part of a complete row have no delta.
 */
export interface DeltaHistory {
  readonly delta: RowDelta
  readonly earlier: DeltaHistory | undefined
  /** Estimated memory use, in bytes, of this delta and all older deltas in the list. */
  readonly bytes: number
}

/**
 * Returns the history with `delta` added as the newest entry. If the history is already larger than
 * `bytesMax`, its oldest deltas are dropped first, until at most half of `bytesMax` remains.
 */
export function appendDelta(
  history: DeltaHistory | undefined,
  delta: RowDelta,
  bytesMax: number,
): DeltaHistory {
  if (history === undefined || history.bytes <= bytesMax) return linked(history, delta)
  const kept: Array<RowDelta> = []
  for (let at = history; at.earlier && history.bytes - at.earlier.bytes <= bytesMax / 2; at = at.earlier)
    kept.push(at.delta)
  return linked(kept.reduceRight<DeltaHistory | undefined>(linked, undefined), delta)
}

/**
 * Returns the deltas that a replica at version `theirs` needs to reach version `ours`, oldest first. Returns
 * undefined if `history` does not contain all of them, or if that replica could not apply one of them.
 */
export function deltasBetween(
  history: DeltaHistory | undefined,
  { ours, theirs }: Readonly<Record<"ours" | "theirs", VersionVector>>,
): ReadonlyArray<RowDelta> | undefined {
  const count = ours.entries().reduce((sum, [writer, seq]) => sum + Math.max(0, seq - theirs.last(writer)), 0)
  const found: Array<RowDelta> = []
  for (let at = history; at !== undefined && found.length < count; at = at.earlier)
    if (!theirs.has(dotOfDelta(at.delta))) found.push(at.delta)
  if (found.length < count) return undefined
  const [deltas, reached] = [found.toReversed(), theirs.copy()]
  for (const delta of deltas) {
    if (!canApplyDelta(delta, reached)) return undefined
    reached.advance(dotOfDelta(delta))
  }
  return deltas
}

export function dotOfDelta({ writer, after }: RowDelta): Dot {
  return { writer, seq: after.last(writer) + 1 }
}

/**
 * Returns whether a delta can be applied to a row at `version`. The row must already contain every write that
 * the delta depends on. If the delta also prunes counters, the row must contain no other writes, because
 * pruning does not commute with removals.
 */
export function canApplyDelta({ after, stable }: RowDelta, version: VersionVector): boolean {
  return version.covers(after) && (stable === 0 || after.covers(version))
}

function linked(earlier: DeltaHistory | undefined, delta: RowDelta): DeltaHistory {
  return { delta, earlier, bytes: (earlier?.bytes ?? 0) + OVERHEAD_BYTES + delta.operations.length }
}
