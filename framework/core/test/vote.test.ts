import {
  ByteWriter,
  ClientId,
  decodeVoteStatement,
  decodeVote,
  digest,
  encodeVoteStatement,
  encodeVote,
  Epoch,
  GroupName,
  Malformed,
  Partition,
  VOTE_PART_BYTES_MAX,
  ReplicaId,
  SessionId,
  SPAN_ID_LENGTH_MAX,
  type VoteStatement,
  VOTE_TRACE_SPAN_IDS_MAX,
  type VoteTraceSpanIds,
  splitVote,
  unlessMalformed,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { forged } from "./forgery.ts"
import { runs } from "./runs.ts"

const token = fc.stringMatching(/^[A-Za-z0-9_-]{1,64}$/)
const replica = token.map(ReplicaId)
const statement: fc.Arbitrary<VoteStatement> = fc.record({
  group: token.map(GroupName),
  epoch: fc.maxSafeNat().map(Epoch),
  partition: fc.maxSafeNat().map(Partition),
  seq: fc.maxSafeNat(),
  chain: fc.string().map(digest),
  client: token.map(ClientId),
  session: fc.maxSafeNat().map(SessionId),
  number: fc.maxSafeNat(),
  count: fc.maxSafeNat(),
  outcomes: fc.string().map(digest),
})

/** Span ids in command order, as replicas send them. */
const spans: fc.Arbitrary<VoteTraceSpanIds> = fc
  .dictionary(
    fc.nat({ max: 5000 }).map(String),
    fc.string({ minLength: 1, maxLength: 8, unit: "grapheme-ascii" }),
    {
      minKeys: 1,
      maxKeys: 9,
    },
  )
  .map((byIndex) => new Map(Object.entries(byIndex).map(([index, id]) => [Number(index), id])))

const text = (said: VoteStatement): string => encodeVoteStatement(said).toString("latin1")

describe("a vote statement", () => {
  it("round-trips", async () => {
    const law = fc.property(statement, (said) => {
      expect(decodeVoteStatement(text(said))).toEqual(said)
    })
    await fc.assert(law)
  })

  it("encodes every field, so equal bytes mean equal statements", async () => {
    const law = fc.property(statement, statement, (said, other) => {
      for (const part of Object.keys(said) as ReadonlyArray<keyof VoteStatement>) {
        const changed: VoteStatement = { ...said, [part]: other[part] }
        expect(text(changed) === text(said)).toBe(other[part] === said[part])
      }
    })
    await fc.assert(law)
  })

  it("with corrupted bytes is malformed or re-encodes to the same bytes", async () => {
    const law = fc.property(forged(statement.map(encodeVoteStatement)), (bytes) => {
      const said = unlessMalformed(() => decodeVoteStatement(Buffer.from(bytes).toString("latin1")))
      return said === undefined || encodeVoteStatement(said).equals(bytes)
    })
    await fc.assert(law, { numRuns: runs(3000) })
  })

  it("accepts only lower-case hexadecimal digests", () => {
    for (const part of ["chain", "outcomes"] as const)
      for (const wrong of ["A", "g", " ", "\0", "é"]) {
        const forgery = text(fixed).replace(fixed[part], fixed[part].replace(/[a-f]/, wrong))
        expect(() => decodeVoteStatement(forgery)).toThrow(/expected a digest/)
      }
  })
})

describe("a vote", () => {
  it("carries any statement bytes and the outcomes", async () => {
    const bytes = fc.uint8Array({ maxLength: 300 })
    const law = fc.property(replica, bytes, bytes, (by, said, outcomes) => {
      const [message, ...more] = encodeVote(by, said, outcomes)
      expect(more).toEqual([])
      const vote = decodeVote(message ?? Buffer.of())
      expect(vote).toEqual({
        replica: by,
        statement: Buffer.from(said).toString("latin1"),
        parts: 1,
        part: 0,
        bytes: Buffer.from(outcomes),
      })
    })
    await fc.assert(law, { numRuns: runs(300) })
  })

  it("has no parts without outcomes, and one part with empty outcomes", () => {
    const votes = [undefined, new Uint8Array(0)].map((none) => encodeVote(fixedReplica, Buffer.of(1), none))
    const read = votes.map((messages) => messages.map(decodeVote))
    expect(read.map((all) => all.map(({ parts, part, bytes }) => [parts, part, bytes.length]))).toEqual([
      [[0, 0, 0]],
      [[1, 0, 0]],
    ])
  })

  it.for([
    [VOTE_PART_BYTES_MAX - 1, 1],
    [VOTE_PART_BYTES_MAX, 1],
    [VOTE_PART_BYTES_MAX + 1, 2],
    [2 * VOTE_PART_BYTES_MAX, 2],
    [5 * VOTE_PART_BYTES_MAX + 7, 6],
  ] as const)("with %i bytes of outcomes is split into %i messages that fit in NATS", ([length, parts]) => {
    const outcomes = Buffer.alloc(length, "lockstep")
    const said = encodeVoteStatement(fixed)
    const messages = encodeVote(fixedReplica, said, outcomes)
    const votes = messages.map(decodeVote)
    expect(votes.map((vote) => [vote.parts, vote.part])).toEqual(votes.map((_, part) => [parts, part]))
    expect(votes.every((vote) => vote.statement === text(fixed) && vote.replica === fixedReplica)).toBe(true)
    expect(Buffer.concat(votes.map(({ bytes }) => bytes)).equals(outcomes)).toBe(true)
    expect(Math.max(...messages.map((message) => message.length))).toBeLessThan(1024 * 1024)
  })

  it.for([
    ["part 1 of 1", 1, 1],
    ["part 7 of 7", 7, 7],
    ["part 1 of none", 0, 1],
    ["more parts than outcomes can fill", 65_537, 0],
    ["2^53 − 1 parts", 2 ** 53 - 1, 5],
  ] as const)("that claims %s is malformed", ([, parts, part]) => {
    expect(() => decodeVote(voteOf(parts, part, Buffer.of()))).toThrow(/part index \d+ is out of range/)
  })

  it("without parts is malformed if it has outcome bytes", () => {
    expect(decodeVote(voteOf(0, 0, Buffer.of())).parts).toBe(0)
    expect(() => decodeVote(voteOf(0, 0, Buffer.of(1)))).toThrow(Malformed)
  })

  it("carries span ids without changing the statement or the outcomes", async () => {
    const bytes = fc.option(fc.uint8Array({ maxLength: 300 }), { nil: undefined })
    const law = fc.property(
      replica,
      fc.uint8Array({ maxLength: 20 }),
      bytes,
      spans,
      (by, said, outcomes, named) => {
        const [traced = Buffer.of()] = encodeVote(by, said, outcomes, named)
        const [untraced = Buffer.of()] = encodeVote(by, said, outcomes)
        expect(decodeVote(traced)).toEqual({ ...decodeVote(untraced), spans: named })
        expect(encodeVote(by, said, outcomes, new Map())).toEqual([untraced])
      },
    )
    await fc.assert(law, { numRuns: runs(300) })
  })

  it("with large outcomes carries span ids only in its first message, and every message fits in NATS", () => {
    const named = new Map(
      Array.from({ length: VOTE_TRACE_SPAN_IDS_MAX }, (_, index) => [index, "f".repeat(SPAN_ID_LENGTH_MAX)]),
    )
    const outcomes = Buffer.alloc(2 * VOTE_PART_BYTES_MAX)
    const messages = encodeVote(fixedReplica, encodeVoteStatement(fixed), outcomes, named)
    const votes = messages.map(decodeVote)
    expect(votes.map((vote) => vote.spans?.size)).toEqual([VOTE_TRACE_SPAN_IDS_MAX, undefined])
    expect(Buffer.concat(votes.map((vote) => vote.bytes)).equals(outcomes)).toBe(true)
    expect(Math.max(...messages.map((message) => message.length))).toBeLessThan(1024 * 1024)
  })

  it.for([
    ["no entries", []],
    [
      "two for one command",
      [
        [3, "a"],
        [3, "b"],
      ],
    ],
    [
      "entries out of command order",
      [
        [4, "a"],
        [3, "b"],
      ],
    ],
    ["one without an id", [[0, ""]]],
    ["one whose id is too long", [[0, "f".repeat(SPAN_ID_LENGTH_MAX + 1)]]],
    ["too many", Array.from({ length: VOTE_TRACE_SPAN_IDS_MAX + 1 }, (_, index) => [index, "a"] as const)],
  ] as const)("is malformed if its list of spans has %s", ([, named]) => {
    expect(() => decodeVote(voteOf(1, 0, Buffer.of(), fixedReplica, Buffer.of(9), named))).toThrow(Malformed)
  })

  it("with corrupted bytes is malformed or re-encodes to the same bytes", async () => {
    const outcomes = fc.option(fc.uint8Array({ maxLength: 20 }), { nil: undefined })
    const named = fc.option(spans, { nil: undefined })
    const genuine = fc
      .tuple(replica, fc.uint8Array({ maxLength: 20 }), outcomes, named)
      .map(([by, said, bytes, ids]) => encodeVote(by, said, bytes, ids)[0] ?? Buffer.of())
    const law = fc.property(forged(genuine), (bytes) => {
      const vote = unlessMalformed(() => decodeVote(bytes))
      if (vote === undefined) return true
      const said = Buffer.from(vote.statement, "latin1")
      const ids = vote.spans && [...vote.spans]
      return voteOf(vote.parts, vote.part, vote.bytes, vote.replica, said, ids).equals(bytes)
    })
    await fc.assert(law, { numRuns: runs(3000) })
  })
})

const fixedReplica = ReplicaId("r0")
const fixed: VoteStatement = {
  group: GroupName("bank"),
  epoch: Epoch(1),
  partition: Partition(0),
  seq: 7,
  chain: digest("chain"),
  client: ClientId("c"),
  session: SessionId(3),
  number: 4,
  count: 1,
  outcomes: digest("outcomes"),
}

/** Encodes a vote field by field, independently of `encodeVote`. */
function voteOf(
  parts: number,
  part: number,
  bytes: Uint8Array,
  by: ReplicaId = fixedReplica,
  said: Uint8Array = Buffer.of(9),
  named?: ReadonlyArray<readonly [number, string]>,
): Buffer {
  const writer = new ByteWriter()
  writer.byte(named === undefined ? 0x56 : 0x57)
  writer.string(by)
  writer.bytes(said)
  writer.varint(parts)
  writer.varint(part)
  if (named !== undefined) writer.varint(named.length)
  for (const [index, id] of named ?? []) {
    writer.varint(index)
    writer.string(id)
  }
  writer.raw(bytes)
  return writer.take()
}

describe("a vote that is split for a small max_payload", () => {
  const outcomes = Buffer.alloc(2 * 1024 * 1024, "0123456789a")
  const traced = new Map(Array.from({ length: 1024 }, (_, index) => [index, "0123456789abcdef"]))
  const split = (length: number, bytesMax: number) =>
    encodeVote(ReplicaId("r0"), Buffer.alloc(200), outcomes.subarray(0, length), traced).flatMap((message) =>
      splitVote(message, bytesMax),
    )

  it.for([8192, 100_000, 262_144, 524_288, 525_000])("fits into messages of %i bytes", (bytesMax) => {
    for (const length of [0, bytesMax - 1, 524_288, 524_289, outcomes.length]) {
      const messages = split(length, bytesMax)
      const votes = messages.map(decodeVote)
      expect(Math.max(...messages.map((message) => message.length))).toBeLessThanOrEqual(bytesMax)
      expect(votes.every(({ parts, part }, index) => parts === votes.length && part === index)).toBe(true)
      expect(Buffer.concat(votes.map(({ bytes }) => bytes)).equals(outcomes.subarray(0, length))).toBe(true)
    }
  })

  it("stays within the 64 parts that earlier releases accept, at a limit of 64 KiB", () => {
    expect(split(outcomes.length, 64 * 1024)).toHaveLength(64)
  })
})
