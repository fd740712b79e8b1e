import { STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import type { ReplicaStatus } from "@lockstep/replication"
import { scheduleNextSlice } from "../timing/time-slicer.ts"
import type { InspectionAnswers, KeyRange } from "../reports/inspection.ts"

const SLICE_MS = 4

/** Finds a range of keys among all of a class's actors. Works in short slices, between which calls execute. */
export async function scanKeys(
  statusOf: () => ReplicaStatus | undefined,
  { type, prefix, after, limit }: KeyRange,
): Promise<InspectionAnswers["Keys"]> {
  let [keys, total, isPartial] = [Array<string>(), 0, false]
  for (let bucket = 0; bucket < STATE_TREE_BUCKET_COUNT;) {
    const status = statusOf()
    const stored = status?.stored?.()
    if (stored === undefined || status?.build?.executes === false)
      throw new Error("the replica has no current state")
    isPartial ||= stored.owns !== undefined || status?.caughtUp !== true || status.halted !== undefined
    const [keysIn, untilMs] = [stored.keysOf(type), performance.now() + SLICE_MS]
    do {
      for (const key of new Set(keysIn(bucket++))) {
        if (!key.startsWith(prefix)) continue
        total++
        if (key > after) keys.push(key)
      }
    } while (bucket < STATE_TREE_BUCKET_COUNT && performance.now() < untilMs)
    keys = keys.toSorted().slice(0, limit)
    await new Promise<void>(scheduleNextSlice)
  }
  return { keys, total, isPartial }
}
