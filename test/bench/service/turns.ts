import { setTimeout as sleep } from "node:timers/promises"
import type { Burst } from "../callers.ts"
import { meter, withChildren } from "../cpu.ts"
import { median, spread } from "../statistics.ts"
import { type Column, count, microseconds, milliseconds, plusMinus, type Row } from "../table.ts"

/** One side of a comparison. */
export interface Side {
  readonly name: string
  /** Its processes, by role. Their children count too. */
  readonly pids: Readonly<Record<string, ReadonlyArray<number>>>
  run(forMs: number): Promise<Burst & { readonly requests: number }>
}

/** The figures of one side, for each round. */
export interface Series {
  readonly name: string
  readonly samples: Array<Row["figures"]>
}

export type Schedule = Readonly<Record<"rounds" | "forMs" | "warmUpMs", number>>

/** Warms each side up, and then runs them in alternating order. */
export async function takeTurns(
  sides: ReadonlyArray<Side>,
  { rounds, forMs, warmUpMs }: Schedule,
): Promise<ReadonlyArray<Series>> {
  const all = sides.map((side): Side & Series => ({ ...side, samples: [] }))
  for (const side of all) await sample(side, warmUpMs)
  for (let round = 0; round < rounds; round++)
    for (const side of round % 2 === 0 ? all : all.toReversed()) side.samples.push(await sample(side, forMs))
  return all
}

/** Lets work that follows the responses, such as messages, end within the same turn. */
const SETTLE_MS = 150

async function sample(side: Side, forMs: number): Promise<Row["figures"]> {
  const meters = Object.entries(side.pids).map(([role, pids]) => [role, meter(withChildren(pids))] as const)
  const burst = await side.run(forMs)
  await sleep(SETTLE_MS)
  const costs = meters.map(([role, usedUs]) => [`${role}Us`, usedUs() / burst.requests] as const)
  return { ...burst, ...Object.fromEntries(costs), totalUs: costs.reduce((sum, [, us]) => sum + us, 0) }
}

/** Returns the median of each figure, and the spread of the rate. */
export function mediansOf(series: Series): Row["figures"] {
  const medians = Object.keys(series.samples[0] ?? {}).map((figure) => [
    figure,
    median(valuesOf(series, figure)),
  ])
  return { ...Object.fromEntries(medians), perSecondSpread: spread(valuesOf(series, "perSecond")) }
}

/** Returns the median of the rounds' own ratios. */
export function ratioOf(series: Series, base: Series | undefined, figure: string): number | undefined {
  return (
    base &&
    median(
      valuesOf(series, figure).map((value, round) => value / (base.samples[round]?.[figure] ?? Number.NaN)),
    )
  )
}

export function valuesOf({ samples }: Series, figure: string): ReadonlyArray<number> {
  return samples.map((figures) => figures[figure] ?? Number.NaN)
}

/** The rate, the given ratios, the latencies, and the processor time of each role. */
export function columnsOf(
  ratios: ReadonlyArray<Column>,
  roles: ReadonlyArray<string>,
): ReadonlyArray<Column> {
  return [
    { title: "per second", figure: "perSecond", format: count },
    { title: "", figure: "perSecondSpread", format: plusMinus },
    ...ratios,
    { title: "p50", figure: "p50Ms", format: milliseconds },
    { title: "p99", figure: "p99Ms", format: milliseconds },
    ...[...roles, "total"].map((role) => ({ title: role, figure: `${role}Us`, format: microseconds })),
  ]
}
