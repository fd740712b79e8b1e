import { execFile } from "node:child_process"
import type { SqlRunner } from "@lockstep/console"

const TIMEOUT_S = 120
const OUTPUT_MIB_MAX = 8

/**
 * Runs the console's queries as `lockstep sql` with these flags. Each has its own process, because nothing else can
 * interrupt SQLite.
 */
export function sqlRunnerOf(flags: ReadonlyArray<string>): SqlRunner {
  return (query, { rowsMax, signal }) =>
    new Promise((resolve, reject) => {
      // The space keeps a leading comment from being read as a flag.
      const args = [process.argv[1] ?? "", "sql", ` ${query}`, "--json", `--limit=${rowsMax}`, ...flags]
      const limits = { signal, timeout: 1000 * TIMEOUT_S, maxBuffer: OUTPUT_MIB_MAX * 1024 * 1024 }
      execFile(process.execPath, args, limits, (error, stdout, stderr) => {
        if (error === null)
          return resolve({ rows: JSON.parse(stdout), warnings: stderr.match(/^Warning: .*/gm) ?? [] })
        const stopped = `The query was stopped. The limits here are ${TIMEOUT_S} s and ${OUTPUT_MIB_MAX} MiB; lockstep sql has none.`
        const message =
          /^lockstep: (.*)/ms.exec(stderr)?.[1] ?? (typeof error.code === "number" ? stderr : stopped)
        return reject(new Error(message.replace(/^the /, "The ")))
      })
    })
}
