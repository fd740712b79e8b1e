import { describe, expect, it } from "vitest"
import { FailoverTimer, FAILOVER_TIMEOUT_MS } from "../../src/log/failover-timer.ts"

describe("FailoverTimer", () => {
  function counted() {
    const failovers = { times: 0 }
    return { failovers, timer: new FailoverTimer(() => failovers.times++) }
  }

  it("fires when repeated requests get no reply, and restarts for the next server", () => {
    const { failovers, timer } = counted()
    for (let nowMs = 0; nowMs <= FAILOVER_TIMEOUT_MS; nowMs += 1000) timer.requestSent(nowMs)
    expect(failovers.times).toBe(0)
    timer.requestSent(FAILOVER_TIMEOUT_MS + 1)
    expect(failovers.times).toBe(1)
    timer.requestSent(FAILOVER_TIMEOUT_MS + 2)
    expect(failovers.times).toBe(1)
  })

  it("never fires while the log replies", () => {
    const { failovers, timer } = counted()
    for (let nowMs = 0; nowMs < 100_000; nowMs += 1000) {
      timer.requestSent(nowMs)
      timer.replyReceived()
    }
    expect(failovers.times).toBe(0)
  })

  it("ignores an old unanswered request that was not repeated", () => {
    const { failovers, timer } = counted()
    timer.requestSent(0)
    timer.requestSent(10 * FAILOVER_TIMEOUT_MS)
    timer.requestSent(10 * FAILOVER_TIMEOUT_MS + 1)
    expect(failovers.times).toBe(0)
  })
})
