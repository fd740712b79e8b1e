import type { Check } from "../checks.ts"
import type { Report } from "./run.ts"

/** Formats the report as text. */
export function table({ strikes, operations, windows, events, ...rest }: Report): string {
  const reported = windows.reduce((sum, { window }) => sum + window, 0)
  const times = Object.values(strikes).reduce((sum, kind) => sum + kind.times, 0)
  const { acknowledged, lost, reads, undecided, retried, unknown, refused } = operations
  const lines = [
    "",
    `${times} strikes on the primary in ${rest.seconds} s; ${rest.replication} replication; ${rest.servers} servers; ${rest.terms} terms`,
    "",
    "  strike        times  longest time without an answered write: median     p99     max",
    ...Object.entries(strikes).map(
      ([kind, { times: count, medianMs, p99Ms, maxMs }]) =>
        `  ${kind.padEnd(12)}  ${String(count).padStart(5)}  ${ms(medianMs).padStart(46)} ${ms(p99Ms).padStart(7)} ${ms(maxMs).padStart(7)}`,
    ),
    "",
    `  writes: ${acknowledged} acknowledged, ${lost} of them lost; ${windows.length} failovers reported a total loss window of ${reported}`,
    `  calls: ${undecided} ended undecided, ${retried} retries, ${unknown} left unknown; ${refused} refused (not executed); ${reads} reads`,
    `  replicas: ${counted(events)}`,
    "",
    ...rest.checks.flatMap(verdictOf),
  ]
  return `${lines.join("\n")}\n`
}

/** Formats one check and its first violations. */
export function verdictOf({ rule, judged, broken }: Check): ReadonlyArray<string> {
  return [
    `  ${broken.length === 0 ? "holds " : "BROKEN"}  ${rule} (${judged})`,
    ...broken.slice(0, 10).map((detail) => `            ${detail}`),
  ]
}

/** Formats counts: "restored 3, installed 1". */
export function counted(counts: Readonly<Record<string, number>>): string {
  const all = Object.entries(counts).map(([name, times]) => `${name} ${times}`)
  return all.length === 0 ? "nothing" : all.join(", ")
}

function ms(time: number): string {
  return `${time} ms`
}
