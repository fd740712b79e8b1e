import { partitionReportIn, type ReplicaReport } from "@lockstep/runtime"
import { sumOf } from "../../text/figures.ts"

/** The work of a group between two surveys. Both lists begin with the busiest, and omit what was not measured. */
export interface GroupLoad {
  readonly replicas: ReadonlyArray<ReplicaLoad>
  readonly partitions: ReadonlyArray<PartitionLoad>
}

interface ReplicaLoad {
  readonly replica: string
  readonly callsPerSecond: number
  /** The CPU time of the replica's process, in cores. Undefined if it has restarted. */
  readonly cores: number | undefined
  /** The calls that this replica has executed in each partition. */
  readonly partitions: ReadonlyArray<PartitionLoad>
}

interface PartitionLoad {
  readonly partition: number
  readonly callsPerSecond: number
}

/**
 * Compares the reports of two surveys. In a mode with votes, all of a partition's replicas execute each call, so the
 * highest rate counts. In other modes the rates add up. A copy that is still replaying the log is left out.
 */
export function loadBetween(
  before: ReadonlyArray<ReplicaReport>,
  now: ReadonlyArray<ReplicaReport>,
): GroupLoad {
  const replicas: Array<ReplicaLoad> = []
  for (const report of now) {
    const then = before.find(({ replica }) => replica === report.replica)
    if (then === undefined || report.clockMs <= then.clockMs) continue
    const elapsedMs = report.clockMs - then.clockMs
    const own = report.partitions.flatMap(({ partition, executed, caughtUp }) => {
      const earlier = partitionReportIn(then, partition)
      if (earlier?.caughtUp !== true || !caughtUp || executed < earlier.executed) return []
      return { partition, callsPerSecond: Math.round((1000 * (executed - earlier.executed)) / elapsedMs) }
    })
    const cpuMs = report.usage.cpuMs - then.usage.cpuMs
    const cores = cpuMs < 0 ? undefined : cpuMs / elapsedMs
    replicas.push({ replica: report.replica, callsPerSecond: totalRateOf(own), cores, partitions: own })
  }
  const copies = replicas.flatMap((one) => one.partitions)
  const isShared = now[0]?.mode.decides === "votes"
  const partitions = Array.from(
    Map.groupBy(copies.toSorted(busiestFirst), ({ partition }) => partition),
    ([partition, same]) => ({ partition, callsPerSecond: totalRateOf(isShared ? same.slice(0, 1) : same) }),
  )
  return {
    replicas: replicas.toSorted(busiestFirst),
    partitions: partitions.toSorted((a, b) => busiestFirst(a, b) || a.partition - b.partition),
  }
}

type Rate = Pick<PartitionLoad, "callsPerSecond">

export function totalRateOf(rates: ReadonlyArray<Rate>): number {
  return sumOf(rates.map(({ callsPerSecond }) => callsPerSecond))
}

function busiestFirst(a: Rate, b: Rate): number {
  return b.callsPerSecond - a.callsPerSecond
}
