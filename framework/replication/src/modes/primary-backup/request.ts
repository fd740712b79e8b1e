import { Malformed } from "@lockstep/core"
import {
  client,
  type Codec,
  mapCodec,
  lenientBooleanCodec,
  optionalReplica,
  optionalVarint,
  remainingBytes,
  text,
  union,
  type CodecValue,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"

// Requests from clients to primary-backup replicas, and their replies. They travel over core NATS, so any of
// them may be lost.

/** An optional duration, rounded up to whole milliseconds. */
const optionalMs: Codec<number | undefined> = {
  ...optionalVarint,
  write: (to, ms) => optionalVarint.write(to, ms === undefined ? undefined : Math.ceil(ms)),
}

/** A request from a client to a primary-backup replica. */
export const ClientRequest = union(WireFormatByte.PrimaryBackupCall, {
  /**
   * Asks the primary of `term` to execute `envelope`, which is an encoded batch or a request to open a
   * session. `copy` is a number that is unique for each transmission by this client, including resends. The
   * transport delivers each transmission at most once.
   */
  Execute: { client, term: varint, copy: varint, envelope: remainingBytes },
  /** Asks for the result of a batch that an earlier primary may have executed. Never executes the batch. */
  LookUp: { client, term: varint, envelope: remainingBytes },
  /**
   * Asks a replica to run a batch of queries. Without `maxStalenessMs`, only the primary may run the batch.
   * With `maxStalenessMs`, a backup may run the batch under two conditions. The backup's data must be at most
   * `maxStalenessMs` old, and the backup must have committed the records up to position `atLeast`.
   */
  Read: { client, term: varint, maxStalenessMs: optionalMs, atLeast: varint, envelope: remainingBytes },
  /** Asks for the current primary. */
  Locate: { client },
  /**
   * Asks the primary to execute a batch that the caller is retrying after an unknown outcome. Unlike with
   * `Execute`, the primary accepts the batch even if it refused the batch earlier. If the primary refuses
   * this request, the outcome stays unknown, because the first attempt may have been executed.
   */
  ExecuteAgain: { client, term: varint, copy: varint, envelope: remainingBytes },
  /**
   * Asks the primary to cancel the batch, because the caller's deadline is near. If the batch has not started
   * executing, the primary refuses the batch and any later duplicate.
   */
  Withdraw: { client, term: varint, envelope: remainingBytes },
})

export type ClientRequest = CodecValue<typeof ClientRequest>

/**
 * Codec for a batch number that must be present in a reply. The wire format encodes the number as optional in
 * all replies, but only the `Elsewhere` reply may omit it.
 */
const batchNumber: Codec<number> = mapCodec(optionalVarint, {
  toWire: (number) => number,
  fromWire(number) {
    if (number === undefined)
      throw new Malformed("a replica's reply is missing the number of the batch that it answers")
    return number
  },
})

const refusalReason: Codec<"NotEnoughReplicas" | "Overloaded"> = mapCodec(lenientBooleanCodec, {
  toWire: (reason) => reason === "Overloaded",
  fromWire: (isOverloaded) => (isOverloaded ? "Overloaded" : "NotEnoughReplicas"),
})

/**
 * A replica's reply to a client. `number` identifies the batch by the sequence number of its first command.
 */
export const Reply = union(WireFormatByte.PrimaryBackupCall, {
  /** The batch was executed, and its outcomes accompany this reply. */
  Answered: { term: varint, number: batchNumber, session: varint, count: varint, position: varint },
  /**
   * Redirects the client to the current term and primary. Sent for `Locate`, and if the replica is not the
   * primary of the requested term. May carry `SLOW_MARK`.
   */
  Elsewhere: {
    term: varint,
    /** The batch that this reply refers to. Undefined in a reply to `Locate`. */
    number: optionalVarint,
    primary: optionalReplica,
    /** True if the batch was certainly not executed in the requested term, and never will be. */
    untouched: lenientBooleanCodec,
    /**
     * Echoes the `copy` field of the redirected request, which identifies one transmission of the batch. Set
     * only if that transmission was not executed and never will be.
     */
    copy: optionalVarint,
  },
  /** The batch was not executed, and will not be. */
  Refused: { term: varint, number: batchNumber, reason: refusalReason, detail: text },
  /**
   * Reply to `LookUp`: the current primary has no record of the batch. No execution by an earlier primary can
   * still take effect. The batch takes effect only if the client submits it again.
   */
  Unrecorded: { term: varint, number: batchNumber },
  /** The backup cannot serve the query within its staleness bound. */
  Stale: { term: varint, number: batchNumber },
  /**
   * Replaces `Unrecorded` in a term that began with a hand-over. The previous primary passed on a record of
   * every batch that it had started, so this batch was not executed in the previous term, and never will be.
   */
  Unstarted: { term: varint, number: batchNumber },
})

export type Reply = CodecValue<typeof Reply>
