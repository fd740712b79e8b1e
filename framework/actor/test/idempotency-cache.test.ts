import { ByteWriter, encode } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it, vi } from "vitest"
import { runs } from "../../core/test/runs.ts"
import { IdempotencyCache, type KeyRetention } from "../src/idempotency-cache.ts"

function retentionAt(nowMs: number, periodMs: number): KeyRetention {
  const pages = { read: () => expect.unreachable(), write: () => expect.unreachable() }
  return { nowMs, periodMs, whenFull: "refuse", mayBeginArchive: false, archiveBytesMax: 0, pages }
}

const callOf = (key: number) => ({ args: [], key: `key ${key}`, digest: "digest" })
const note = fc.option(fc.constantFrom("a", "bé"), { nil: undefined, freq: 2 })
const step = fc.record({
  key: fc.nat(3000),
  owner: note,
  passed: note,
  afterMs: fc.nat(3),
  chance: fc.nat(60),
})

describe("the idempotency keys in a row", () => {
  it("have the same bytes however often they have been encoded", async () => {
    const steps = fc.array(step, { minLength: 200, maxLength: 400 })
    const law = fc.property(steps, fc.nat(300), fc.integer({ min: 1, max: 60 }), (given, periodMs, every) => {
      const [often, once] = [new IdempotencyCache(), new IdempotencyCache()]
      let nowMs = 1000
      for (const [i, { key, owner, passed, afterMs, chance }] of given.entries()) {
        const retention = retentionAt((nowMs += afterMs), periodMs)
        for (const cache of [often, once]) {
          cache.add({ ...callOf(key), owner, passed }, encode(i), retention)
          if (chance === 30) cache.removeExpired(retentionAt(nowMs + 5, periodMs))
        }
        if (i % every === 0) void often.encoded
      }
      expect(often.encoded).toEqual(once.encoded)
    })
    await fc.assert(law, { numRuns: runs(300, 20) })
  })

  it("are not all encoded again for one more key", () => {
    const cache = new IdempotencyCache()
    const add = (key: number): Uint8Array => (
      cache.add(callOf(key), encode(key), retentionAt(key, 500)),
      cache.encoded
    )
    for (let key = 0; key < 600; key++) add(key)
    using strings = vi.spyOn(ByteWriter.prototype, "string")
    add(600)
    expect(strings.mock.calls.map(([text]) => text)).toEqual(["key 600", "digest", "key 100", "digest"])
  })
})
