import type { ReplicaReport } from "@lockstep/runtime"

/** One caller's rate limit in a group, and the number of its calls that the replicas have refused. */
export interface RateLimitRow {
  readonly caller: string
  readonly perSecond: number
  readonly burst: number
  readonly throttled: number
}

/** Combines the rate limits that a group's replicas report. Replicas that disagree give a caller two rows. */
export function rateLimitRowsOf(replicas: ReadonlyArray<ReplicaReport>): ReadonlyArray<RateLimitRow> {
  const reported = replicas.flatMap(({ partitions }) =>
    partitions.flatMap(({ partition, rateLimits = [] }) => rateLimits.map((one) => ({ ...one, partition }))),
  )
  // Every replica of a state machine refuses the same calls.
  const combine = replicas[0]?.mode.decides === "votes" ? Math.max : sum
  const alike = Map.groupBy(reported, ({ caller, perSecond, burst }) => `${caller} ${perSecond} ${burst}`)
  return [...alike.values()].flatMap((reports) => {
    const partitions = [...Map.groupBy(reports, ({ partition }) => partition).values()]
    const throttled = sum(...partitions.map((some) => combine(...some.map((one) => one.throttled))))
    return reports
      .slice(0, 1)
      .map(({ caller, perSecond, burst }) => ({ caller, perSecond, burst, throttled }))
  })
}

function sum(...numbers: ReadonlyArray<number>): number {
  return numbers.reduce((total, number) => total + number, 0)
}
