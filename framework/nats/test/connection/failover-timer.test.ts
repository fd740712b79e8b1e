import { describe, expect, it } from "vitest"
import { FailoverTimer, FAILOVER_TIMEOUT_MS } from "../../src/connection/failover-timer.ts"

describe("FailoverTimer", () => {
  function counted() {
    const left = { times: 0 }
    return { left, patience: new FailoverTimer(() => left.times++) }
  }

  it("fires when repeated requests get no reply, and restarts for the next server", () => {
    const { left, patience } = counted()
    for (let nowMs = 0; nowMs <= FAILOVER_TIMEOUT_MS; nowMs += 1000) patience.requestSent(nowMs)
    expect(left.times).toBe(0)
    patience.requestSent(FAILOVER_TIMEOUT_MS + 1)
    expect(left.times).toBe(1)
    patience.requestSent(FAILOVER_TIMEOUT_MS + 2)
    expect(left.times).toBe(1)
  })

  it("never fires while the log replies", () => {
    const { left, patience } = counted()
    for (let nowMs = 0; nowMs < 100_000; nowMs += 1000) {
      patience.requestSent(nowMs)
      patience.replyReceived()
    }
    expect(left.times).toBe(0)
  })

  it("ignores an old unanswered request that was not repeated", () => {
    const { left, patience } = counted()
    patience.requestSent(0)
    patience.requestSent(10 * FAILOVER_TIMEOUT_MS)
    patience.requestSent(10 * FAILOVER_TIMEOUT_MS + 1)
    expect(left.times).toBe(0)
  })
})
