import { once } from "node:events"
import { Worker } from "node:worker_threads"
import { FULL_FSYNC_SQL } from "./sqlite.ts"

/** A passive checkpoint blocks neither readers nor writers. It skips its own fsync if a reader is in the way. */
const SCRIPT = `
const { workerData: { file, ended } } = process.getBuiltinModule("node:worker_threads")
const { closeSync, fsyncSync, openSync } = process.getBuiltinModule("node:fs")
const { DatabaseSync } = process.getBuiltinModule("node:sqlite")
try {
  const wal = openSync(file + "-wal", "r+")
  try { fsyncSync(wal) } finally { closeSync(wal) }
  const database = new DatabaseSync(file)
  try { database.exec("${FULL_FSYNC_SQL}; PRAGMA wal_checkpoint(PASSIVE)") } finally { database.close() }
} finally {
  Atomics.store(ended, 0, 1)
  Atomics.notify(ended, 0)
}
`

/** Bounds the wait for a thread that has failed to start. */
const JOIN_MS_MAX = 60_000

/**
 * Makes the commits of an open SQLite database durable, and copies them from its WAL to its main file. The work runs
 * in a thread, because a large commit would stall the replica for longer than a primary's lease.
 */
export class WalFlush {
  /** Rejects if the commits may not be durable. */
  readonly done: Promise<void>
  readonly #ended = new Int32Array(new SharedArrayBuffer(4))

  constructor(file: string) {
    this.done = this.#run(file)
  }

  /** Blocks until the thread has closed the database. Call it before the files are closed, moved or deleted. */
  join(): void {
    Atomics.wait(this.#ended, 0, 0, JOIN_MS_MAX)
  }

  async #run(file: string): Promise<void> {
    const options = {
      eval: true,
      workerData: { file, ended: this.#ended },
      execArgv: ["--no-warnings"],
      env: {},
    }
    try {
      await once(new Worker(SCRIPT, options), "exit") // rejects if the thread throws
    } finally {
      Atomics.store(this.#ended, 0, 1)
    }
  }
}
