import { SessionId } from "@lockstep/core"
import { client, remainingBytes, union, varint } from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"

/**
 * Asks a voter to run a batch of queries outside the log, at or after the position `atLeast`. The reply is a vote in
 * `READ_SESSION`, in which the outcome `Postponed` sends a query to the log. A vote on no calls sends all of them.
 */
export const ReadRequest = union(WireFormatByte.StateMachineRead, {
  Read: { client, atLeast: varint, envelope: remainingBytes },
})

/** No real session has this id, because the log begins at position 1. */
export const READ_SESSION: SessionId = SessionId(0)
