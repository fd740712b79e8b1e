import { setTimeout as sleep } from "node:timers/promises"
import { type Counts, type Machine, NAMES } from "./machine.ts"

const LABELS: Readonly<Record<keyof Counts, string>> = {
  sessions: "sessions",
  hints: "hints held",
  delivered: "hints delivered",
  repaired: "other repairs",
}

/** Prints a paragraph. */
export function printParagraph(...lines: ReadonlyArray<string>): void {
  process.stdout.write(`\n${lines.map((line) => `  ${line}\n`).join("")}`)
}

/** Waits until the totals satisfy `isAwaited`, then prints the `shown` counters of each replica. */
export async function printCounts(
  machines: ReadonlyArray<Machine>,
  shown: ReadonlyArray<keyof Counts>,
  isAwaited: (total: (name: keyof Counts) => number) => boolean,
): Promise<void> {
  for (const untilMs = performance.now() + 60_000; performance.now() < untilMs; await sleep(100)) {
    const all = await Promise.all(machines.map((machine) => machine.counts()))
    if (!isAwaited((name) => all.reduce((sum, counts) => sum + (counts?.[name] ?? 0), 0))) continue
    const cellsOf = (name: keyof Counts) => all.map((counts) => counts?.[name] ?? "·")
    return printParagraph(row("", NAMES), ...shown.map((name) => row(LABELS[name], cellsOf(name))))
  }
  throw new Error("The replicas did not settle within a minute.")
}

function row(label: string, cells: ReadonlyArray<string | number>): string {
  return `  ${label.padEnd(16)}${cells.map((cell) => String(cell).padStart(6)).join("")}`
}
