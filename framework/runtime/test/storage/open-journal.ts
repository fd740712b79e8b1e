import { readdirSync } from "node:fs"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { Journal } from "../../src/storage/journal.ts"

interface Reported {
  readonly journaled: Array<number>
  readonly failed: Array<string>
  readonly cut: Array<{ readonly position: number; readonly bytes: number }>
}

/** An open journal, with helpers for tests. */
export interface Opened {
  readonly journal: Journal
  readonly reported: Reported
  /** Writes `texts` starting at position `from`. Returns the write's number. */
  readonly put: (from: number, ...texts: ReadonlyArray<string>) => number
  /** Waits until every write is persisted. */
  readonly settled: () => Promise<void>
  /** Returns the records that the journal held when it was opened. */
  readonly read: () => ReadonlyArray<string>
}

/** Opens a journal in `folder`, and records its callbacks. */
export function openJournal(
  folder: string,
  options: { readonly logId?: string; readonly segmentBytesMax?: number } = {},
): Opened {
  const reported: Reported = { journaled: [], failed: [], cut: [] }
  const of = { group: GroupName("g"), replica: ReplicaId("r0"), partition: Partition(0), logId: "log" }
  let wake = (): void => undefined
  const journal = new Journal(
    folder,
    { ...of, ...options },
    {
      onJournaled: (write) => {
        reported.journaled.push(write)
        wake()
      },
      onFailed: (error) => reported.failed.push(error),
      onCut: (cut) => reported.cut.push(cut),
    },
  )
  let write = 0
  return {
    journal,
    reported,
    put: (from, ...texts) => {
      journal.write({ write: ++write, from, records: texts.map((text) => Buffer.from(text)) })
      return write
    },
    settled: async () => {
      while (reported.journaled.at(-1) !== write) await new Promise<void>((resolve) => (wake = resolve))
    },
    read: () => [...journal.records()].map(String),
  }
}

/** Reopens the journal. Returns its records and the truncations made during recovery. */
export async function reopened(folder: string, options: Parameters<typeof openJournal>[1] = {}) {
  const { journal, reported, read } = openJournal(folder, options)
  const texts = read()
  await journal.close()
  return { texts, cut: reported.cut }
}

/** Writes `texts` starting at position `from`, one write each, and closes the journal. */
export async function written(
  folder: string,
  from: number,
  texts: ReadonlyArray<string>,
  segmentBytesMax?: number,
): Promise<void> {
  const { journal, put, settled } = openJournal(
    folder,
    segmentBytesMax === undefined ? {} : { segmentBytesMax },
  )
  for (const [index, text] of texts.entries()) {
    put(from + index, text)
    await settled()
  }
  await journal.close()
}

/** Lists the journal's files, ordered by first position. */
export function files(folder: string): ReadonlyArray<string> {
  const first = (name: string): number => Number(name.split(".")[1])
  return readdirSync(folder).toSorted((a, b) => first(a) - first(b))
}

/** Fifty records, each containing its position. */
export const fifty = Array.from({ length: 50 }, (_, i) => `record ${i + 1}`)
