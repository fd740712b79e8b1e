import { once } from "node:events"
import { Worker } from "node:worker_threads"
import { FULL_FSYNC_SQL } from "./sqlite.ts"

const SCRIPT = `
const { workerData: { file, copy } } = process.getBuiltinModule("node:worker_threads")
const { DatabaseSync } = process.getBuiltinModule("node:sqlite")
const source = new DatabaseSync(file, { readOnly: true })
try { source.exec("${FULL_FSYNC_SQL}"); source.prepare("VACUUM INTO ?").run(copy) } finally { source.close() }
const target = new DatabaseSync(copy)
try { target.exec("${FULL_FSYNC_SQL}; PRAGMA journal_mode = WAL") } finally { target.close() }
`

/**
 * Copies the live rows of a checkpoint database to the new file `copy`, which then holds no trace of deleted
 * rows. Runs in a worker thread, because copying a large database would stall the replica for seconds.
 */
export async function copyWithoutFreePages(file: string, copy: string): Promise<void> {
  const options = { eval: true, workerData: { file, copy }, execArgv: ["--no-warnings"], env: {} }
  await once(new Worker(SCRIPT, options), "exit") // rejects if the worker throws
}
