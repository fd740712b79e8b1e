import {
  ByteWriter,
  decodeVote,
  encodeVote,
  ReplicaId,
  SPAN_ID_LENGTH_MAX,
  writeReturnedOutcome,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { byzantine, LyingCounter } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]
const SAMPLED = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
const UNSAMPLED = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"

/** Returns a cluster with an open session. */
function opened(): Cluster {
  const w = new Cluster(byzantine)
  w.client.issue("get", "warm")
  w.run()
  return w
}

const spansOf = (bytes: Uint8Array): unknown => {
  const { spans } = decodeVote(bytes)
  return spans && Object.fromEntries(spans)
}

function returned(result: number): Buffer {
  const writer = new ByteWriter(16)
  writeReturnedOutcome(writer, result)
  return writer.take()
}

describe("a vote on traced commands", () => {
  it("carries its replica's span ids outside the statement, so votes with different ids match", () => {
    const w = opened()
    const untraced = w.client.issue("add", "a", 1)
    w.client.trace = SAMPLED
    const traced = w.client.issue("add", "a", 2)
    w.run()
    expect([untraced, traced].map(value)).toEqual([1, 3])
    const { match, dissent, missing, spans } = traced.decision ?? {}
    expect({ match, dissent, missing }).toEqual({ match: [r0, r1], dissent: [], missing: [r2] })
    expect(traced.index).toBe(1)
    expect([r0, r1].map((replica) => spans?.get(replica))).toEqual([
      new Map([[1, "r0-1"]]),
      new Map([[1, "r1-1"]]),
    ])
    expect(w.seen.dissents).toEqual([])
    expect(w.seen.late.at(-1)).toMatchObject({
      replica: r2,
      seq: traced.seq,
      isMatch: true,
      spans: new Map([[1, "r2-1"]]),
    })
  })

  it("carries span ids even if it is late and dissents", () => {
    const w = opened()
    w.restart(r2, { actors: [LyingCounter] })
    w.run()
    w.client.trace = SAMPLED
    const call = w.client.issue("add", "a", 1)
    w.run()
    expect(w.seen.late.at(-1)).toMatchObject({ replica: r2, seq: call.seq, isMatch: false })
    expect(w.seen.late.at(-1)?.spans?.size).toBe(1)
    expect(w.seen.dissents.map(({ replica, seq }) => [replica, seq])).toEqual([[r2, call.seq]])
  })

  it("that dissents identifies the differing commands if it carries valid outcomes", () => {
    const w = opened()
    w.restart(r1, { actors: [LyingCounter] })
    w.run()
    for (const member of ["add", "none", "add"]) w.client.issue(member, "a", 1)
    w.run()
    for (const outcomes of [undefined, Buffer.from([0]), returned(7)]) {
      w.client.issue("add", "a", 1)
      w.client.flush()
      w.append()
      w.network.toClient.length = 0
      for (const name of w.names) w.read(name)
      for (const [i, { from, bytes }] of w.network.toClient.entries()) {
        const { replica, statement } = decodeVote(bytes)
        const [other = bytes] = encodeVote(replica, Buffer.from(statement, "latin1"), outcomes)
        if (from === r1) w.network.toClient[i] = { from, bytes: other }
      }
      while (w.network.toClient.length > 0) w.vote()
    }
    expect(w.seen.dissents.map(({ replica, differing }) => [replica, differing()])).toEqual([
      [r1, [0, 2]],
      // The outcome bytes are missing, malformed, or do not match the vote's digest.
      ...Array.from({ length: 3 }, () => [r1, []]),
    ])
  })

  it("carries the span ids again when it is repeated", () => {
    const w = opened()
    w.client.trace = SAMPLED
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    for (const name of w.names) w.read(name)
    w.network.toClient.length = 0 // all votes are lost
    w.tick(200)
    w.run()
    expect(value(call)).toBe(1)
    expect(call.decision?.spans.get(r0)).toEqual(new Map([[0, "r0-1"]]))
  })

  it.each([undefined, UNSAMPLED])("has no extra bytes if the trace is not sampled: %s", (trace) => {
    const w = opened()
    w.client.trace = trace
    w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    w.read(r0)
    const [message] = w.network.toClient
    expect(message && spansOf(message.bytes)).toBeUndefined()
    expect(message?.bytes[0]).toBe(0x56)
  })

  it("counts even if its spans have unknown commands or invalid ids", () => {
    const w = opened()
    w.client.trace = SAMPLED
    const call = w.client.issue("add", "a", 1)
    w.client.flush()
    w.append()
    for (const name of w.names) w.read(name)
    const nonsense = new Map([
      [0, "\0".repeat(SPAN_ID_LENGTH_MAX)],
      [7_000_000, "x"],
    ])
    for (const [i, { from, bytes }] of w.network.toClient.entries()) {
      const vote = decodeVote(bytes)
      const [forged = bytes] = encodeVote(
        vote.replica,
        Buffer.from(vote.statement, "latin1"),
        vote.bytes,
        nonsense,
      )
      w.network.toClient[i] = { from, bytes: forged }
    }
    w.run()
    expect(value(call)).toBe(1)
    expect(call.decision?.spans.get(r0)).toEqual(nonsense)
    expect(w.client.protocol.counts.strangers).toBe(0)
  })
})
