import { sliceOf } from "@lockstep/core"
import { expect, it } from "vitest"
import { DEFAULT_CLIENT_LIMITS } from "../../src/protocol/limits.ts"
import { Outboxes } from "../../src/client/outboxes.ts"

it("does not leak an outbox per distinct staleness bound, but keeps those with queued queries", () => {
  const outboxes = new Outboxes(DEFAULT_CLIENT_LIMITS)
  const query = { type: "t", member: "m", key: "k", args: sliceOf(Buffer.alloc(1)), trace: undefined }
  outboxes.for({ maxStalenessMs: 0 }).add(query, 0)
  // For example, a bound computed from a request's remaining time.
  for (let i = 1; i < 1000; i++) outboxes.for({ maxStalenessMs: i / 100 })
  expect([...outboxes.queries].length).toBeLessThan(20)
  expect(outboxes.counts.waiting).toBe(1)
})
