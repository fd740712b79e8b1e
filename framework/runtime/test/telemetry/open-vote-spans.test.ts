import { ReplicaId, type VoteTraceSpanIds } from "@lockstep/core"
import type { Decision } from "@lockstep/replication"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import {
  UNFINISHED_VOTING_SPANS_MAX,
  UnfinishedVotingSpan,
  UnfinishedVotingSpanBuffer,
} from "../../src/telemetry/traces/unsampled/open-vote-spans.ts"
import { RecordedSpan } from "../recorder.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]
const id = (digit: number): string => `${digit}`.repeat(16)
const named = (spanId: string, index = 0): VoteTraceSpanIds => new Map([[index, spanId]])

/** A decision with two votes; r2 has not voted. */
function decision(spans: ReadonlyMap<ReplicaId, VoteTraceSpanIds>): Decision {
  return { firstVoteMs: 1, match: [r0, r1], dissent: [], missing: [r2], spans }
}

function open(
  votes: UnfinishedVotingSpanBuffer,
  of: { readonly seq: number; readonly decision?: Decision },
): RecordedSpan {
  const span = new RecordedSpan()
  votes.add(
    new UnfinishedVotingSpan({
      index: 0,
      decision: decision(new Map()),
      ...of,
      span,
      endTime: 1000 + of.seq,
    }),
  )
  return span
}

beforeEach(() => {
  vi.useFakeTimers()
})
afterEach(() => {
  vi.useRealTimers()
})

describe("a vote span", () => {
  it("links to each voter's span, and ends at the decision time even if the last vote is late", () => {
    const votes = new UnfinishedVotingSpanBuffer()
    const spans = new Map([
      [r0, named(id(1))],
      [r1, named(id(2))],
    ])
    const span = open(votes, { seq: 7, decision: { ...decision(spans), match: [r0], dissent: [r1] } })
    expect(span.ends).toEqual([])
    votes.late({ replica: r2, seq: 8, isMatch: true, spans: named(id(9)) })
    votes.late({ replica: r2, seq: 7, isMatch: true, spans: named(id(3)) })
    votes.late({ replica: r2, seq: 7, isMatch: true, spans: named(id(3)) })
    expect(span.linked).toEqual([
      [id(1), { "lockstep.replica": "r0", "lockstep.vote": "match" }],
      [id(2), { "lockstep.replica": "r1", "lockstep.vote": "dissent" }],
      [id(3), { "lockstep.replica": "r2", "lockstep.vote": "late" }],
    ])
    expect(span.links.map(({ context }) => context.traceId)).toEqual(
      [1, 2, 3].map(() => span.spanContext().traceId),
    )
    expect(span.ends).toEqual([1007])
  })

  it("labels a late, differing vote as a dissent", () => {
    const votes = new UnfinishedVotingSpanBuffer()
    const span = open(votes, { seq: 7 })
    votes.late({ replica: r2, seq: 7, isMatch: false, spans: named(id(3)) })
    expect(span.linked).toEqual([[id(3), { "lockstep.replica": "r2", "lockstep.vote": "dissent" }]])
  })

  it("ends at once if all replicas have voted", () => {
    const span = open(new UnfinishedVotingSpanBuffer(), {
      seq: 7,
      decision: { ...decision(new Map()), missing: [] },
    })
    expect(span.ends).toEqual([1007])
  })

  it("waits one second for missing votes", () => {
    const votes = new UnfinishedVotingSpanBuffer()
    const first = open(votes, { seq: 7 })
    vi.advanceTimersByTime(900)
    const second = open(votes, { seq: 8 })
    vi.advanceTimersByTime(200)
    expect([first.ends, second.ends]).toEqual([[1007], []])
    vi.advanceTimersByTime(1000)
    expect(second.ends).toEqual([1008])
    votes.late({ replica: r2, seq: 8, isMatch: true, spans: named(id(3)) })
    expect([second.links, second.ends]).toEqual([[], [1008]])
    expect(vi.getTimerCount()).toBe(0)
  })

  it("ends when the client closes, and later spans end at once", () => {
    const votes = new UnfinishedVotingSpanBuffer()
    const span = open(votes, { seq: 7 })
    votes.close()
    expect(span.ends).toEqual([1007])
    expect(open(votes, { seq: 8 }).ends).toEqual([1008])
    expect(vi.getTimerCount()).toBe(0)
  })

  it("ends early, oldest first, if too many are open", () => {
    const votes = new UnfinishedVotingSpanBuffer()
    const spans = Array.from({ length: UNFINISHED_VOTING_SPANS_MAX + 2 }, (_, seq) => open(votes, { seq }))
    expect(spans.filter(({ ends }) => ends.length > 0)).toEqual(spans.slice(0, 2))
    votes.close()
  })

  it.each([
    "",
    "0".repeat(16),
    "1".repeat(15),
    "1".repeat(17),
    "A".repeat(16),
    "?".repeat(16),
    `${"1".repeat(16)}\n`,
  ])("does not link to an invalid span id: %j", (spanId) => {
    const votes = new UnfinishedVotingSpanBuffer()
    const span = open(votes, { seq: 7, decision: decision(new Map([[r0, named(spanId)]])) })
    votes.late({ replica: r2, seq: 7, isMatch: true, spans: named(spanId) })
    expect([span.links, span.ends]).toEqual([[], [1007]])
  })

  it("does not link to another command's span", () => {
    const span = open(new UnfinishedVotingSpanBuffer(), {
      seq: 7,
      decision: decision(new Map([[r0, named(id(1), 1)]])),
    })
    expect(span.links).toEqual([])
  })
})
