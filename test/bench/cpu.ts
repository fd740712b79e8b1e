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

const LIMIT_TICK_MS = 5
/** A process can save up its share of this time, as in a container. */
const LIMIT_PERIOD_MS = 100

/** Limits each process to a share of a core, by stopping it whenever it has used more. Needs /proc, but not root. */
export function limitCpu(pids: ReadonlyArray<number>, share: number): Disposable {
  const limited = pids.map((pid) => ({ pid, usedMs: cpuMs(pid) ?? 0, creditMs: 0, isStopped: false }))
  let lastMs = performance.now()
  const timer = setInterval(() => {
    const earnedMs = share * (performance.now() - lastMs)
    lastMs = performance.now()
    for (const one of limited) {
      const usedMs = one.isStopped ? one.usedMs : (cpuMs(one.pid) ?? one.usedMs)
      one.creditMs = Math.min(one.creditMs + earnedMs - (usedMs - one.usedMs), share * LIMIT_PERIOD_MS)
      one.usedMs = usedMs
      if (one.isStopped === one.creditMs < 0) continue
      one.isStopped = !one.isStopped
      process.kill(one.pid, one.isStopped ? "SIGSTOP" : "SIGCONT")
    }
  }, LIMIT_TICK_MS)
  return {
    [Symbol.dispose]() {
      clearInterval(timer)
      for (const pid of pids) process.kill(pid, "SIGCONT")
    },
  }
}
