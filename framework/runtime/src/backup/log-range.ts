import type { Entry } from "@lockstep/core"
import { type Connection, type LogRef, openLogTail } from "@lockstep/nats"
import { SnapshotFailed } from "./snapshot.ts"

const SILENCE_MS_MAX = 15_000

/** Reads a log until it reaches `end`, or `isDone`. Rejects with SnapshotFailed, or with the error of `read`. */
export async function readLogRange(
  connection: Connection,
  {
    after,
    end,
    isDone,
    ...log
  }: LogRef & { readonly after: number; readonly end: number; readonly isDone?: () => boolean },
  read: (entries: ReadonlyArray<Entry>) => void,
): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const timer = setTimeout(() => reject(new SnapshotFailed("the log cannot be read")), SILENCE_MS_MAX)
  const onEntries = (entries: ReadonlyArray<Entry>): void => {
    try {
      read(entries)
      timer.refresh()
      after = Math.max(after, entries.at(-1)?.seq ?? 0)
      if (after >= end || isDone?.()) resolve()
    } catch (cause) {
      reject(cause)
    }
  }
  const tail = openLogTail(
    connection,
    { ...log, from: () => after + 1 },
    { onLogInfo() {}, onUnavailable() {}, onEntries },
  )
  await promise.finally(() => {
    clearTimeout(timer)
    tail.close()
  })
}
