import { measureTraffic, type Traffic, trafficBeyond } from "@lockstep/testing"

/** The traffic of a group, by its cause. Each part excludes the idle traffic, and messages exclude their calls. */
export interface TrafficByCause {
  readonly idle: Traffic
  readonly calls: Traffic
  /** Messages from each partition to three others. */
  readonly nearMessages: Traffic
  /** Messages from each partition to any other. */
  readonly scatteredMessages: Traffic
}

/** Runs a group idle, with calls, and with calls that each send a message. */
export function trafficByCause(load: {
  readonly partitions: number
  readonly callsPerPartition: number
}): TrafficByCause {
  const idle = measureTraffic({ ...load, callsPerPartition: 0, peers: 0 })
  const calls = measureTraffic({ ...load, peers: 0 })
  return {
    idle,
    calls: trafficBeyond(calls, idle),
    nearMessages: trafficBeyond(measureTraffic({ ...load, peers: 3 }), calls),
    scatteredMessages: trafficBeyond(measureTraffic({ ...load, peers: load.partitions - 1 }), calls),
  }
}
