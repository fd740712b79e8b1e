import { describe, expect, it } from "vitest"
import { FailoverTimer, FAILOVER_TIMEOUT_MS } from "../../src/connection/failover-timer.ts"

describe("patience with a server", () => {
  function counted() {
    const left = { times: 0 }
    return { left, patience: new FailoverTimer(() => left.times++) }
  }

  it("ends when what is asked again and again comes to nothing, and begins anew with the next server", () => {
    const { left, patience } = counted()
    for (let nowMs = 0; nowMs <= FAILOVER_TIMEOUT_MS; nowMs += 1000) patience.requestSent(nowMs)
    expect(left.times).toBe(0)
    patience.requestSent(FAILOVER_TIMEOUT_MS + 1)
    expect(left.times).toBe(1)
    patience.requestSent(FAILOVER_TIMEOUT_MS + 2)
    expect(left.times).toBe(1)
  })

  it("has no end while the log answers", () => {
    const { left, patience } = counted()
    for (let nowMs = 0; nowMs < 100_000; nowMs += 1000) {
      patience.requestSent(nowMs)
      patience.replyReceived()
    }
    expect(left.times).toBe(0)
  })

  it("is not used up by what was asked long ago, and not since", () => {
    const { left, patience } = counted()
    patience.requestSent(0)
    patience.requestSent(10 * FAILOVER_TIMEOUT_MS)
    patience.requestSent(10 * FAILOVER_TIMEOUT_MS + 1)
    expect(left.times).toBe(0)
  })
})
