import { describe, expect, it } from "vitest"
import { trafficByCause } from "./traffic.ts"

const VOTERS = 3
const callsPerPartition = 8
const few = trafficByCause({ partitions: 4, callsPerPartition })

describe("a group with 16 times the partitions and the calls", () => {
  const partitions = 64
  const many = trafficByCause({ partitions, callsPerPartition })

  it("answers every call, and executes every message", () => {
    const work = [many.calls.calls, many.nearMessages.messages, many.scatteredMessages.messages]
    expect(work).toEqual(work.map(() => partitions * callsPerPartition))
  })

  it.each(["idle", "calls", "nearMessages"] as const)("needs 16 times the traffic for %s", (cause) => {
    expect(many[cause].entries).toBeLessThanOrEqual(1.1 * 16 * few[cause].entries)
    expect(many[cause].packets).toBeLessThanOrEqual(1.1 * 16 * few[cause].packets)
  })

  it("needs at most one copy and two cursors between each two voters for a scattered message", () => {
    const { entries, packets, messages } = many.scatteredMessages
    const probes = 2 * VOTERS ** 2 * partitions
    expect(entries).toBeLessThanOrEqual(1.1 * 16 * few.scatteredMessages.entries)
    expect(packets - entries - probes).toBeLessThanOrEqual(3 * VOTERS ** 2 * messages)
  })
})
