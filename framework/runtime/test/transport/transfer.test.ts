import { Malformed } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  decodeCheckpointTransferMessage,
  encodeCheckpointTransferMessage,
  type CheckpointTransferMessage,
} from "../../src/transport/transfer.ts"
import { runs } from "../../../core/test/runs.ts"

const messages: ReadonlyArray<CheckpointTransferMessage> = [
  { _tag: "Asks", request: { _tag: "Manifest", seq: 7 } },
  {
    _tag: "Asks",
    request: {
      _tag: "Pieces",
      seq: 7,
      wanted: [
        { index: 1, part: 0 },
        { index: 4095, part: 3 },
      ],
    },
  },
  { _tag: "Answers", answer: { _tag: "Gone", seq: 7 } },
  { _tag: "Answers", answer: { _tag: "Paused", seq: 7 } },
  { _tag: "Answers", answer: { _tag: "Manifest", header: Uint8Array.of(1, 2), buckets: [] } },
  {
    _tag: "Answers",
    answer: { _tag: "Piece", seq: 7, index: 3, part: 0, parts: 2, bytes: Uint8Array.of(5) },
  },
]

describe("a transfer message", () => {
  it.each(messages)("round-trips: %j", (message) => {
    expect(decodeCheckpointTransferMessage(encodeCheckpointTransferMessage(message))).toEqual(message)
  })

  it("throws only Malformed on corrupt bytes", async () => {
    const damaged = fc
      .tuple(fc.constantFrom(...messages.map(encodeCheckpointTransferMessage)), fc.nat(), fc.nat(255))
      .map(([bytes, at, value]) => Buffer.from(bytes).fill(value, at % bytes.length, (at % bytes.length) + 1))
    await fc.assert(
      fc.property(fc.oneof(fc.uint8Array({ maxLength: 60 }), damaged), (bytes) => {
        expect(complaintOf(bytes) ?? new Malformed("none")).toBeInstanceOf(Malformed)
      }),
      { numRuns: runs(2000) },
    )
  })
})

/** Returns the error that decoding these bytes throws, if any. */
function complaintOf(bytes: Uint8Array): unknown {
  try {
    decodeCheckpointTransferMessage(bytes)
    return undefined
  } catch (cause) {
    return cause
  }
}
