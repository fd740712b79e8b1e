import {
  ACTIVITY_SECONDS_MAX,
  type ActivityReport,
  type ActivitySecond,
  RECENT_CALLS_MAX,
  RECENT_ERRORS_MAX,
  BUSIEST_ACTORS_MAX,
  type BusyActor,
} from "@lockstep/runtime"
import type { GroupSeries, RecentCall, RecentError, SeriesPoint } from "./activity.ts"
import { sumOf } from "../../text/figures.ts"

/** Merges the reports of one group's replicas. The result outlives the replicas' restarts. */
export class GroupActivity {
  readonly group: string
  readonly #calls = new Map<string, RecentCall>()
  readonly #errors = new Map<string, RecentError>()
  /** For each second, the latest figures of each replica. */
  readonly #seconds = new Map<number, Map<string, ActivitySecond>>()
  #busiestActors: ReadonlyArray<BusyActor> = []
  #isShared = false

  constructor(group: string) {
    this.group = group
  }

  add(
    replica: string,
    { isShared, calls, errors, seconds }: Omit<ActivityReport, "clockMs" | "isWithheld" | "actors">,
  ): void {
    const { group } = this
    this.#isShared = isShared
    for (const call of calls) {
      const known = this.#calls.get(call.id)
      this.#calls.set(call.id, { ...(known ?? { ...call, group }), traceId: known?.traceId ?? call.traceId })
    }
    for (const error of errors) {
      const known = this.#errors.get(error.id) ?? { ...error, group, replicas: [] }
      this.#errors.set(error.id, {
        ...known,
        replicas: [...new Set([...known.replicas, replica])].toSorted(),
      })
    }
    for (const figures of seconds) {
      const byReplica = this.#seconds.get(figures.second) ?? new Map<string, ActivitySecond>()
      // A restarted replica counts its second again from 0.
      if (figures.calls >= (byReplica.get(replica)?.calls ?? 0)) byReplica.set(replica, figures)
      this.#seconds.set(figures.second, byReplica)
    }
    for (const { id } of this.calls.slice(RECENT_CALLS_MAX)) this.#calls.delete(id)
    for (const { id } of this.errors.slice(RECENT_ERRORS_MAX)) this.#errors.delete(id)
    const newestFirst = [...this.#seconds.keys()].toSorted((a, b) => b - a)
    for (const second of newestFirst.slice(ACTIVITY_SECONDS_MAX + 1)) this.#seconds.delete(second)
  }

  /** Replaces the busiest actors with those that the replicas have listed in one poll. */
  setActors(listed: ReadonlyArray<BusyActor>): void {
    const busiestFirst = listed.toSorted((a, b) => b.callsPerSecond - a.callsPerSecond)
    const merged: Array<BusyActor> = []
    for (const same of Map.groupBy(busiestFirst, ({ type, key }) => `${type}\0${key}`).values()) {
      // The median, because a replica that catches up executes faster than the calls arrive.
      const median = same[Math.floor(same.length / 2)]
      const total = sumOf(same.map(({ callsPerSecond }) => callsPerSecond))
      if (median !== undefined)
        merged.push({ ...median, callsPerSecond: Math.ceil(this.#isShared ? median.callsPerSecond : total) })
    }
    this.#busiestActors = merged
      .toSorted((a, b) => b.callsPerSecond - a.callsPerSecond)
      .slice(0, BUSIEST_ACTORS_MAX)
  }

  get calls(): ReadonlyArray<RecentCall> {
    return newestFirstOf([...this.#calls.values()].toReversed())
  }

  get errors(): ReadonlyArray<RecentError> {
    return newestFirstOf([...this.#errors.values()].toReversed())
  }

  /** Leaves out the newest second, which has not ended. */
  get series(): GroupSeries {
    const ended = [...this.#seconds].toSorted(([a], [b]) => a - b).slice(0, -1)
    const points = ended.map(([second, byReplica]) =>
      pointOf(second, [...byReplica.values()], this.#isShared),
    )
    return { group: this.group, points, busiestActors: this.#busiestActors }
  }

  /** Whether the replicas have left calls out of their samples in the last minute. */
  get isSampled(): boolean {
    const newestFirst = [...this.#seconds].toSorted(([a], [b]) => b - a)
    return newestFirst
      .slice(0, 60)
      .some(([, byReplica]) => [...byReplica.values()].some((one) => one.isSampled))
  }
}

export function newestFirstOf<Item extends { readonly timeMs: number }>(
  items: ReadonlyArray<Item>,
): ReadonlyArray<Item> {
  return items.toSorted((a, b) => b.timeMs - a.timeMs)
}

function pointOf(second: number, replicas: ReadonlyArray<ActivitySecond>, isShared: boolean): SeriesPoint {
  const counts = replicas.map(({ calls }) => calls)
  const callsPerSecond = isShared ? distinctCallsOf(replicas) : sumOf(counts)
  // A sampled call stands for the calls that its replica has left out.
  const weighted = replicas.map(({ calls, failed, latencies, isSampled }) => {
    const weight = isSampled ? calls / Math.max(1, sumOf(latencies.map(([, count]) => count))) : 1
    return { failed: failed * weight, bins: latencies.map(([ms, count]) => [ms, count * weight] as const) }
  })
  const failures = weighted.map(({ failed }) => failed)
  const failedShare = sumOf(failures) / Math.max(1, sumOf(counts))
  const bins = weighted.flatMap((one) => one.bins).toSorted(([a], [b]) => a - b)
  const at = (share: number): number => percentileOf(bins, share)
  return {
    timeMs: (second + 1) * 1000,
    callsPerSecond,
    errorsPerSecond: Math.round(
      isShared ? Math.max(...failures, failedShare * callsPerSecond) : sumOf(failures),
    ),
    latencyMs: bins.length === 0 ? undefined : { p50: at(0.5), p95: at(0.95), p99: at(0.99) },
  }
}

/** Counts each partition's calls once, however many replicas have executed them. */
function distinctCallsOf(replicas: ReadonlyArray<ActivitySecond>): number {
  const most = new Map<number, number>()
  for (const [partition, calls] of replicas.flatMap(({ partitions }) => partitions))
    most.set(partition, Math.max(calls, most.get(partition) ?? 0))
  return sumOf([...most.values()])
}

function percentileOf(sortedBins: ActivitySecond["latencies"], share: number): number {
  let left = share * sumOf(sortedBins.map(([, count]) => count))
  return sortedBins.find(([, count]) => (left -= count) <= 0)?.[0] ?? 0
}
