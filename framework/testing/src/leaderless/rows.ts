import { decode, Header, JournalRecord } from "@lockstep/replication/leaderless"
import type { SimulatedDisk } from "../disk.ts"

/** The actors on a disk by their ids, with these records that are on their way there. */
export function rowsOn(
  disk: SimulatedDisk | undefined,
  unsynced: ReadonlyArray<Uint8Array> = [],
): ReadonlyMap<string, Uint8Array> {
  const checkpoint = disk?.load()
  const rows = new Map(checkpoint?.rows)
  const position = checkpoint === undefined ? 0 : decode(Header, checkpoint.header).position
  for (const bytes of [...(disk?.journal.records() ?? []), ...unsynced]) {
    const record = decode(JournalRecord, bytes)
    if (record._tag !== "Rows" || record.position <= position) continue
    for (const [id, row] of record.rows)
      if (row === undefined) rows.delete(id)
      else rows.set(id, row)
  }
  return rows
}

/** All of these as one text, in which the name of each of their deeds stands. */
export function textOn(...where: Parameters<typeof rowsOn>): string {
  return Buffer.concat([...rowsOn(...where).values()]).toString("latin1")
}
