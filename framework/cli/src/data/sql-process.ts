import { execFile } from "node:child_process"
import { once } from "node:events"
import type { DatabaseSync } from "node:sqlite"
import { Worker } from "node:worker_threads"
import type { SqlRunner } from "@lockstep/console"

const TIMEOUT_S = 120
const MEMORY_MIB_MAX = 512
const PAGE_MIB_MAX = 8
const DOWNLOAD_MIB_MAX = 64
/** Holds the console's process id in the process of its query. */
const CONSOLE_VARIABLE = "LOCKSTEP_SQL_CONSOLE"

/**
 * Runs the console's queries as `lockstep sql` with these flags. Each has its own process, because nothing else can
 * interrupt SQLite.
 */
export function sqlRunnerOf(flags: ReadonlyArray<string>): SqlRunner {
  return (query, output, signal) =>
    new Promise((resolve, reject) => {
      const [flag, mibMax] =
        typeof output === "string"
          ? [`--${output}`, DOWNLOAD_MIB_MAX]
          : [`--limit=${output.rowsMax}`, PAGE_MIB_MAX]
      // The space keeps a leading comment from being read as a flag.
      const args = [process.argv[1] ?? "", "sql", ` ${query}`, flag, ...flags]
      const env = { ...process.env, [CONSOLE_VARIABLE]: String(process.pid) }
      const options = { env, signal, timeout: 1000 * TIMEOUT_S, maxBuffer: mibMax * 1024 * 1024 }
      execFile(process.execPath, args, options, (error, text, stderr) => {
        if (error === null) return resolve({ text, warnings: stderr.match(/^Warning: .*/gm) ?? [] })
        const stopped = `The query was stopped. The limits here are ${TIMEOUT_S} s and a result of ${mibMax} MiB; lockstep sql has none.`
        const message =
          /^lockstep: (.*)/ms.exec(stderr)?.[1] ?? (typeof error.code === "number" ? stderr : stopped)
        return reject(new Error(message.replace(/^the /, "The ")))
      })
    })
}

export function isConsoleQuery(): boolean {
  return CONSOLE_VARIABLE in process.env
}

/**
 * Keeps a query's intermediate results out of files, and ends this process if they outgrow their memory or the console
 * is gone. That takes a thread, because Node's SQLite is built without the accounting that `hard_heap_limit` needs.
 */
export async function confineQuery(database: DatabaseSync): Promise<void> {
  database.exec("PRAGMA temp_store = MEMORY")
  const worker = new Worker(WATCHER, { eval: true })
  await once(worker, "message")
  worker.unref()
}

const WATCHER = `const bytesMax = process.memoryUsage.rss() + ${MEMORY_MIB_MAX} * 1024 * 1024
setInterval(() => {
  if (String(process.ppid) === process.env.${CONSOLE_VARIABLE}) {
    if (process.memoryUsage.rss() <= bytesMax) return
    process.getBuiltinModule("node:fs").writeFileSync(2, "lockstep: the query was stopped, because it needs more than ${MEMORY_MIB_MAX} MiB of memory. Check that each recursion ends, or use lockstep sql, which has no limit.")
  }
  process.kill(process.pid, "SIGKILL")
}, 10)
process.getBuiltinModule("node:worker_threads").parentPort.postMessage("watching")`
