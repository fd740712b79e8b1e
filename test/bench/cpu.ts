import { spawnSync } from "node:child_process"
import { existsSync, readdirSync, readFileSync } from "node:fs"

/** Returns the CPU time of all threads of a process in milliseconds, or undefined without /proc. */
export function cpuMs(pid: number): number | undefined {
  const tasks = `/proc/${pid}/task`
  if (!existsSync(`${tasks}/${pid}/schedstat`)) return undefined
  const ns = readdirSync(tasks).map((task) => ranNs(`${tasks}/${task}/schedstat`))
  return ns.reduce((sum, each) => sum + each, 0) / 1e6
}

/** Returns 0 for a thread that has already exited. */
function ranNs(file: string): number {
  try {
    return Number(readFileSync(file, "utf8").split(" ")[0])
  } catch {
    return 0
  }
}

/** Returns a function that tells how many microseconds of processor time the processes have used since. */
export function meter(pids: ReadonlyArray<number>): () => number {
  const startMs = pids.map((pid) => cpuMs(pid))
  return () =>
    1000 * pids.reduce((sum, pid, i) => sum + (cpuMs(pid) ?? startMs[i] ?? Number.NaN) - (startMs[i] ?? 0), 0)
}

/** Returns these processes and their children. */
export function withChildren(pids: ReadonlyArray<number>): ReadonlyArray<number> {
  const { stdout } = spawnSync("pgrep", ["-P", pids.join(",")], { encoding: "utf8" })
  return [...pids, ...(stdout.match(/\d+/g) ?? []).map(Number)]
}

/** Returns the bytes that a process has written to files and sockets, or undefined without /proc. */
export function writtenBytes(pid: number): number | undefined {
  const file = `/proc/${pid}/io`
  return existsSync(file) ? Number(/wchar: (\d+)/.exec(readFileSync(file, "utf8"))?.[1]) : undefined
}
