import { mkdirSync } from "node:fs"
import { join } from "node:path"
import type { DatabaseSync } from "node:sqlite"
import { Journal, type Journaling, type JournalListener } from "./journal.ts"
import { sqlite } from "./sqlite.ts"
import type { Place } from "../telemetry/place.ts"
import { VolatileJournal } from "./volatile-journal.ts"

/** The journal of a replica: on its disk where it has a folder, and then no other process writes to it. */
export function openJournal(
  of: Place & { readonly logId: string; readonly dataDir: string | undefined },
  listener: JournalListener,
): Journaling {
  const { dataDir, group, partition, replica } = of
  if (dataDir === undefined) return new VolatileJournal((write) => listener.onJournaled(write))
  const lock = lockOf(dataDir, `${group}-${partition}-${replica}.lock`)
  try {
    return new LockedJournal(lock, dataDir, of, listener)
  } catch (cause) {
    lock.close()
    throw cause
  }
}

class LockedJournal extends Journal {
  readonly #lock: DatabaseSync

  constructor(lock: DatabaseSync, ...opening: ConstructorParameters<typeof Journal>) {
    super(...opening)
    this.#lock = lock
  }

  override async close(): Promise<void> {
    await super.close()
    this.#lock.close()
  }
}

const SQLITE_BUSY = 5

/** Nobody else writes to the journal while it is open; it ends with the process. Throws where another one has it. */
function lockOf(dataDir: string, name: string): DatabaseSync {
  mkdirSync(dataDir, { recursive: true })
  const lock = new (sqlite().DatabaseSync)(join(dataDir, name))
  try {
    lock.exec("BEGIN EXCLUSIVE")
    return lock
  } catch (cause) {
    lock.close()
    if (!(cause instanceof Error && "errcode" in cause && cause.errcode === SQLITE_BUSY)) throw cause
    throw new Error(
      `another process runs this replica on ${dataDir}, perhaps one that is about to end: start it again once that has ended, and give each replica a dataDir of its own`,
      { cause },
    )
  }
}
