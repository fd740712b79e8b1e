import { draw } from "./svg.ts"
import type { Table } from "./table.ts"

/** The results of a benchmark run, as `--json` prints them. */
export interface Results {
  readonly settings: { readonly scale: string; readonly machine: string; readonly log: string }
  /** By subject. */
  readonly tables: Readonly<Record<string, Outcome>>
}

export type Outcome = Table | { readonly skipped: string }

/** Draws the charts of all runs, in subject order, as one SVG. */
export function drawResults(runs: ReadonlyArray<Results>): string {
  const [first] = runs
  if (first === undefined) throw new Error("there are no results to draw")
  const charts = runs.flatMap(({ tables }) =>
    Object.values(tables).flatMap((table) => ("skipped" in table ? [] : (table.charts ?? []))),
  )
  const { machine, scale } = first.settings
  const subtitle = `${machine}${scale === "full" ? "" : `; a ${scale} run, with rough figures only`}`
  return draw({ title: "What Lockstep costs", subtitle }, charts)
}
