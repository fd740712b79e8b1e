// The cost of each test file on two 2 GHz cores, which decides its tier and when it starts.
import { appendFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"

export interface Time {
  /** Includes the processes that the file starts and waits for. */
  readonly cpuSeconds: number
  readonly wallSeconds: number
}

/** Times by the file's path in the repository. */
type Times = ReadonlyMap<string, Time>

const root = join(import.meta.dirname, "../..")
const TABLE = join(import.meta.dirname, "times.tsv")
const MEASURED = join(root, ".cache/vitest/times.tsv")

let table: Times | undefined

/** A file without a row costs nothing, so a new test runs in the fastest tier that its name allows. */
export function timeOf(file: string): Time {
  return (table ??= read(TABLE)).get(file) ?? { cpuSeconds: 0, wallSeconds: 0 }
}

/** Runs in the file's worker, on Linux. Returns the function that saves the measurement. */
export function startMeasuring(file: string): () => void {
  const start = usage()
  return () => {
    const end = usage()
    const cpuSeconds = end.cpuSeconds - start.cpuSeconds
    mkdirSync(dirname(MEASURED), { recursive: true })
    appendFileSync(MEASURED, rowOf([file, { cpuSeconds, wallSeconds: end.wallSeconds - start.wallSeconds }]))
  }
}

/** Moves the latest measurements into the table, and drops the rows of deleted files. */
export function updateTable(): void {
  const rows = [...merge(read(TABLE), read(MEASURED))].filter(([file]) => existsSync(join(root, file)))
  writeFileSync(TABLE, `# file\tCPU seconds\twall seconds\n${rows.map(rowOf).toSorted().join("")}`)
  rmSync(MEASURED, { force: true })
}

/**
 * Converts measurements to the speed of the table's machine, judged by the files that both have. A row stays unless
 * its cost has clearly changed, so that noise moves no file between tiers.
 */
export function merge(known: Times, measured: Times): Times {
  const common = [...measured.keys()].filter((file) => known.has(file))
  const total = (times: Times): number =>
    common.reduce((sum, file) => sum + (times.get(file)?.cpuSeconds ?? 0), 0)
  const scale = total(measured) > 0 ? total(known) / total(measured) : 1
  const merged = new Map(known)
  for (const [file, time] of measured) {
    const cpuSeconds = time.cpuSeconds * scale
    const before = known.get(file)?.cpuSeconds
    if (before === undefined || Math.abs(cpuSeconds - before) > 2 + before / 3)
      merged.set(file, { ...time, cpuSeconds })
  }
  return merged
}

function usage(): Time {
  // Fields 14 to 17 are the user and system times of the process and of its ended children, in hundredths of a second.
  const stat = readFileSync("/proc/self/stat", "utf8")
  const ticks = stat.slice(stat.lastIndexOf(")")).split(" ").slice(12, 16)
  return {
    cpuSeconds: ticks.reduce((sum, part) => sum + Number(part), 0) / 100,
    wallSeconds: process.uptime(),
  }
}

function read(path: string): Times {
  const rows = existsSync(path) ? readFileSync(path, "utf8").matchAll(/^(.+)\t([\d.]+)\t([\d.]+)$/gm) : []
  return new Map(
    [...rows].map(([, file = "", cpu, wall]) => [
      file,
      { cpuSeconds: Number(cpu), wallSeconds: Number(wall) },
    ]),
  )
}

function rowOf([file, { cpuSeconds, wallSeconds }]: readonly [string, Time]): string {
  return `${file}\t${cpuSeconds.toFixed(1)}\t${wallSeconds.toFixed(1)}\n`
}

if (import.meta.main) updateTable()
