import { DEFAULT_CLIENT_LIMITS } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { ConcurrencyLimit } from "../../src/client/concurrency-limit.ts"

const BACKLOG = { hasBacklog: true }

/** 200 calls have been unanswered for 2.5 s, and one more has just followed them. */
function probed(): ConcurrencyLimit {
  const limit = new ConcurrencyLimit(DEFAULT_CLIENT_LIMITS, "any")
  limit.sent(0, 200, 0)
  limit.sent(200, limit.room(2500), 2500)
  return limit
}

describe("the limit on calls in flight", () => {
  it("lets single calls pass a stalled batch, at growing intervals", () => {
    expect([probed().room(4900), probed().room(5000)]).toEqual([0, 1])
  })

  it("does not credit a quick probe with the calls that it has overtaken", () => {
    const limit = probed()
    limit.ended(200, 2525, BACKLOG)
    expect(limit.room(2525)).toBe(25)
  })

  it("does not credit a quick probe with the work that was done before it", () => {
    const limit = probed()
    for (const number of [0, 200]) limit.ended(number, 2525, BACKLOG)
    expect(limit.room(2525)).toBe(50)
  })

  it("does not grow when a batch times out soon after it was sent", () => {
    const limit = probed()
    for (const number of [0, 200]) limit.ended(number, 2525, BACKLOG)
    limit.sent(201, 100, 2525)
    limit.ended(201, 2600, { ...BACKLOG, isTimeout: true })
    expect(limit.room(2600)).toBe(50)
  })

  it("keeps shedding after one quick batch, until the backlog has gone", () => {
    const limit = probed()
    for (const number of [0, 200]) limit.ended(number, 3000, BACKLOG)
    const neededAfter = (sentMs: number, endedMs: number, hasBacklog: boolean) => {
      limit.sent(sentMs, 10, sentMs)
      limit.ended(sentMs, endedMs, { hasBacklog })
      return limit.neededMs(10_000)
    }
    expect(neededAfter(3000, 4000, true)).toBe(3000)
    expect(neededAfter(4000, 4010, true)).toBe(3000)
    expect(neededAfter(4010, 4020, false)).toBe(0)
  })

  it("delays copies only once a result shows that the replicas are busy rather than down", () => {
    const limit = probed()
    expect(limit.queueMs).toBe(0)
    limit.ended(0, 2525, BACKLOG)
    expect(limit.queueMs).toBe(2500)
  })
})
