import {
  ClientId,
  decodeEnvelope,
  invariant,
  InvalidArgument,
  Overloaded,
  SessionId,
  sliceOf,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { DEFAULT_CLIENT_LIMITS } from "../../src/protocol/limits.ts"
import type { SubmittedCall } from "../../src/protocol/mode.ts"
import { SendQueue } from "../../src/client/send-queue.ts"

const BATCH_BYTES_MAX = 8192

const header = { client: ClientId("c"), session: SessionId(1), number: 1, settledBelow: 1 }

function submission(argsBytes: number, trace?: string): SubmittedCall {
  const args = sliceOf(Buffer.alloc(argsBytes))
  return { type: "bank/Account", member: "deposit", key: "alice", args, trace }
}

function queue() {
  const box = new SendQueue<SubmittedCall>({ ...DEFAULT_CLIENT_LIMITS, batchBytesMax: BATCH_BYTES_MAX })
  const add = (argsBytes: number, trace: string | undefined) => box.add(submission(argsBytes, trace), 0)
  const sealed = (): ReadonlyArray<{ readonly bytes: number; readonly traces: number }> => {
    const batches: Array<{ bytes: number; traces: number }> = []
    for (let draft = box.take(); draft !== undefined; draft = box.take()) {
      const bytes = box.seal(draft, header)
      const batch = decodeEnvelope(bytes)
      batches.push({ bytes: bytes.length, traces: batch._tag === "Batch" ? batch.traces.length : 0 })
    }
    return batches
  }
  return { add, sealed }
}

function sealedOf(box: SendQueue<SubmittedCall>): Buffer {
  const draft = box.take()
  invariant(draft !== undefined, "something waits")
  return box.seal(draft, header)
}

describe("the queue", () => {
  it("limits the number of queued commands", () => {
    const limits = { ...DEFAULT_CLIENT_LIMITS, commandsMax: 5000, bytesMax: 5000 * 3 }
    const box = new SendQueue<SubmittedCall>(limits)
    for (let i = 0; i < 5000; i++) expect(box.add(submission(3), 0)).toBeUndefined()
    expect(box.add(submission(0), 0)).toBeInstanceOf(Overloaded)
    expect(box.counts.waiting).toBe(5000)
  })

  it("limits the bytes of queued arguments", () => {
    const box = new SendQueue<SubmittedCall>({ ...DEFAULT_CLIENT_LIMITS, bytesMax: 1000 })
    expect(box.add(submission(999), 0)).toBeUndefined()
    expect(box.add(submission(2), 0)).toBeInstanceOf(Overloaded)
    expect(box.add(submission(1), 0)).toBeUndefined()
    box.drop()
    expect(box.add(submission(1000), 0)).toBeUndefined()
  })
})

describe("an expired command", () => {
  it("is dropped even behind a requeued command with a later deadline", () => {
    const box = new SendQueue<SubmittedCall>(DEFAULT_CLIENT_LIMITS)
    box.add(submission(3), 0)
    const payload = sealedOf(box)
    box.add(submission(4), 100)
    box.putBack(payload, { calls: [submission(3)], deadlineMs: 2 * DEFAULT_CLIENT_LIMITS.deadlineMs })
    expect(box.dropExpired(DEFAULT_CLIENT_LIMITS.deadlineMs + 200).map(({ bytes }) => bytes)).toEqual([4])
    expect(box.dropExpired(2 * DEFAULT_CLIENT_LIMITS.deadlineMs).map(({ bytes }) => bytes)).toEqual([3])
    expect(box.isEmpty).toBe(true)
  })
})

describe("a requeued batch", () => {
  it("keeps only calls that are still awaited, from the given index on", () => {
    const box = new SendQueue<SubmittedCall>(DEFAULT_CLIENT_LIMITS)
    const calls = [1, 2, 3, 4].map((bytes) => submission(bytes))
    for (const call of calls) box.add(call, 0)
    const payload = sealedOf(box)
    box.release(4, 10)
    const [first, second, , last] = calls
    box.putBack(payload, { calls: [first, second, undefined, last], deadlineMs: 7 }, 1)
    expect([box.counts.waiting, box.dropExpired(7)[0]]).toMatchObject([
      2,
      { calls: [second, last], bytes: 6 },
    ])
    box.putBack(payload, { calls: [first, undefined], deadlineMs: 7 }, 1)
    expect(box.isIdle).toBe(true)
  })
})

describe("a batch with traces", () => {
  it("stays within the size limit, including the traces", () => {
    const { add, sealed } = queue()
    for (let i = 0; i < 20; i++) expect(add(100, `${i} ${"é".repeat(1000)}`)).toBeUndefined()
    const batches = sealed()
    expect(batches.reduce((sum, { traces }) => sum + traces, 0)).toBe(20)
    for (const { bytes } of batches) expect(bytes).toBeLessThanOrEqual(BATCH_BYTES_MAX)
  })

  it("drops a trace that would leave no space for the command", () => {
    const { add, sealed } = queue()
    expect(add(6000, "t".repeat(200))).toBeUndefined()
    expect(sealed()).toMatchObject([{ traces: 0 }])
    expect(add(8000, undefined)).toBeInstanceOf(InvalidArgument)
  })
})

describe("a queued command", () => {
  it("has its own deadline, independent of earlier queued commands", () => {
    const { deadlineMs } = DEFAULT_CLIENT_LIMITS
    const box = new SendQueue<SubmittedCall>(DEFAULT_CLIENT_LIMITS)
    for (const nowMs of [0, 1, deadlineMs - 1]) box.add(submission(1), nowMs)
    expect(box.dropExpired(deadlineMs).map(({ calls }) => calls.length)).toEqual([2])
    expect(box.dropExpired(2 * deadlineMs - 2)).toEqual([])
    expect(box.dropExpired(2 * deadlineMs - 1).map(({ calls }) => calls.length)).toEqual([1])
  })
})
