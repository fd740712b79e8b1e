import { sliceOf } from "@lockstep/core"
import { expect, it } from "vitest"
import { DEFAULT_CLIENT_LIMITS } from "../../src/protocol/limits.ts"
import { SendQueues } from "../../src/client/send-queues.ts"

it("does not leak a send queue per distinct staleness bound, but keeps those with queued queries", () => {
  const queues = new SendQueues(DEFAULT_CLIENT_LIMITS)
  const query = { type: "t", member: "m", key: "k", args: sliceOf(Buffer.alloc(1)), trace: undefined }
  queues.for({ maxStalenessMs: 0 }).add(query, 0)
  // For example, a bound computed from a request's remaining time.
  for (let i = 1; i < 1000; i++) queues.for({ maxStalenessMs: i / 100 })
  expect([...queues.queries].length).toBeLessThan(20)
  expect(queues.counts.waiting).toBe(1)
})
