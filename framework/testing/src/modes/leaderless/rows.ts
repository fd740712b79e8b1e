import {
  decode,
  LeaderlessCheckpointHeader,
  LeaderlessJournalRecord,
  Row,
} from "@lockstep/replication/leaderless"
import type { SimulatedDisk } from "../../cluster/disk.ts"

/** Returns the actor rows on a disk by actor id: the checkpoint with the journal applied. */
export function rowsOnDisk(disk: SimulatedDisk | undefined): ReadonlyMap<string, Uint8Array> {
  const checkpoint = disk?.load()
  const rows = new Map(Array.from(checkpoint?.rows ?? [], ([id, bytes]) => [id, new Row(bytes)]))
  const position =
    checkpoint === undefined ? 0 : decode(LeaderlessCheckpointHeader, checkpoint.header).position
  for (const bytes of disk?.journal.records() ?? []) {
    const record = decode(LeaderlessJournalRecord, bytes)
    if (record._tag === "Standing" || record.position <= position) continue
    if (record._tag === "Rows")
      for (const [id, row] of record.rows) rows.set(id, row === undefined ? Row.NONE : new Row(row))
    else
      for (const [id, update] of record.updates) {
        const row = rows.get(id) ?? Row.NONE
        rows.set(id, row.joined(update) ?? row)
      }
  }
  return new Map([...rows].flatMap(([id, row]) => (row === Row.NONE ? [] : [[id, row.bytes]])))
}

/** Concatenates all rows on a disk into one string, which can be searched for operation ids. */
export function diskContentsAsText(disk: SimulatedDisk | undefined): string {
  return Buffer.concat([...rowsOnDisk(disk).values()]).toString("latin1")
}
