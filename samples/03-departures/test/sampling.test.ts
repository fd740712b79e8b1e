import { ROOT_CONTEXT } from "@opentelemetry/api"
import { type ReadableSpan, SamplingDecision } from "@opentelemetry/sdk-trace"
import { describe, expect, it } from "vitest"
import { SEEK_CALLS_MAX, Sampling } from "../src/tracing/sampling.ts"

/** A trace ID that the 2 % ratio never samples. */
const LEFT_OUT = "f".repeat(8).padEnd(32, "0")
const isSampled = (sampling: Sampling): boolean =>
  sampling.shouldSample(ROOT_CONTEXT, LEFT_OUT).decision === SamplingDecision.RECORD_AND_SAMPLED
const ended = (attributes: Readonly<Record<string, number>>): ReadableSpan =>
  ({ attributes }) as unknown as ReadableSpan // the sampler reads only the attributes

describe("sampling", () => {
  it("keeps to its ratio while no example is sought", () => {
    const sampling = new Sampling()
    expect(Array.from({ length: 2 * SEEK_CALLS_MAX }, () => isSampled(sampling))).not.toContain(true)
    expect(sampling).toMatchObject({ calls: 2 * SEEK_CALLS_MAX, sampled: 0, raisedFor: new Set() })
  })

  it("samples every call once a sought example is overdue, until it appears", () => {
    const sampling = new Sampling()
    sampling.seek("dissent")
    expect(Array.from({ length: SEEK_CALLS_MAX }, () => isSampled(sampling))).not.toContain(true)
    expect(isSampled(sampling)).toBe(true)
    sampling.onEnd(ended({ "lockstep.votes.dissent": 0, "lockstep.votes.missing": 1 }))
    expect(isSampled(sampling)).toBe(true)
    sampling.onEnd(ended({ "lockstep.votes.dissent": 1 }))
    expect(isSampled(sampling)).toBe(false)
    expect(sampling).toMatchObject({ sampled: 2, raisedFor: new Set(["dissent"]) })
  })
})
