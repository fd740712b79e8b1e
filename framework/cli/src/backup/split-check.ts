import { bucketOf } from "@lockstep/core"
import { decodeBucket, decodeSplitState, SPLIT_ROW_ID } from "@lockstep/replication"
import type { SnapshotRecord } from "@lockstep/runtime"

/**
 * Passes on the snapshots of a group's partitions, which were taken one after the other. Throws `failure()` if a split has
 * reached any of them, because an actor could then be in two snapshots, or in none.
 */
export async function* checkUndivided(
  records: AsyncIterable<SnapshotRecord>,
  {
    partitions,
    mayBeHeld = false,
    failure,
  }: { readonly partitions: number; readonly mayBeHeld?: boolean; readonly failure: () => Error },
): AsyncGenerator<SnapshotRecord> {
  const bucket = bucketOf(SPLIT_ROW_ID)
  let splitPartitions = 0
  for await (const record of records) {
    const isWanted = record._tag === "Bucket" && record.index === bucket
    const row = isWanted ? decodeBucket(record.bytes, bucket).get(SPLIT_ROW_ID) : undefined
    if (row !== undefined) {
      const { phase, partitions: count } = decodeSplitState(row)
      const isWhole = phase._tag === "Open" || (phase._tag === "Held" && mayBeHeld)
      if (!isWhole || (count ?? partitions) !== partitions) throw failure()
      if (count !== undefined) splitPartitions++
    }
    yield record
  }
  if (splitPartitions % partitions !== 0) throw failure()
}
