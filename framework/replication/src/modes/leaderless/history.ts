import type { Dot, VersionVector } from "../../crdt/version.ts"
import type { Delta } from "./update.ts"

/** The approximate memory of a delta beside its operations. */
const OVERHEAD_BYTES = 256

/** An actor's recent deltas, as an immutable list that begins with the newest. A merged row leaves a gap. */
export interface History {
  readonly delta: Delta
  readonly earlier: History | undefined
  /** Of the whole list. */
  readonly bytes: number
}

/** Adds a delta. A full history first drops its older half. */
export function extended(history: History | undefined, delta: Delta, bytesMax: number): History {
  if (history === undefined || history.bytes <= bytesMax) return linked(history, delta)
  const kept: Array<Delta> = []
  for (let at = history; at.earlier && history.bytes - at.earlier.bytes <= bytesMax / 2; at = at.earlier)
    kept.push(at.delta)
  return linked(kept.reduceRight<History | undefined>(linked, undefined), delta)
}

/** The deltas that add `ours` to `theirs`, oldest first; undefined if the history cannot do that. */
export function deltasBetween(
  history: History | undefined,
  { ours, theirs }: Readonly<Record<"ours" | "theirs", VersionVector>>,
): ReadonlyArray<Delta> | undefined {
  const count = ours.entries().reduce((sum, [writer, seq]) => sum + Math.max(0, seq - theirs.last(writer)), 0)
  const found: Array<Delta> = []
  for (let at = history; at !== undefined && found.length < count; at = at.earlier)
    if (!theirs.has(dotOf(at.delta))) found.push(at.delta)
  if (found.length < count) return undefined
  const [deltas, reached] = [found.toReversed(), theirs.copy()]
  for (const delta of deltas) {
    if (!appliesTo(delta, reached)) return undefined
    reached.advance(dotOf(delta))
  }
  return deltas
}

export function dotOf({ writer, after }: Delta): Dot {
  return { writer, seq: after.last(writer) + 1 }
}

/** A delta needs all that it saw. Summing does not commute with removals, so it needs exactly that version. */
export function appliesTo({ after, stable }: Delta, version: VersionVector): boolean {
  return version.covers(after) && (stable === 0 || after.covers(version))
}

function linked(earlier: History | undefined, delta: Delta): History {
  return { delta, earlier, bytes: (earlier?.bytes ?? 0) + OVERHEAD_BYTES + delta.operations.length }
}
