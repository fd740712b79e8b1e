import { digest, SessionId } from "@lockstep/core"
import {
  client,
  flag,
  remainingBytes,
  replica,
  text,
  union,
  type CodecValue,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { causalHistoryCodec } from "./causal-history.ts"

// Requests from clients to multi-master replicas, and their replies. They travel over core NATS, so any of
// them may be lost. Each request begins with the client's id, where a signed group looks for the signer.

const executeFields = {
  replica,
  run: text,
  /**
   * A number that is unique for each transmission by this client, including resends of the same batch. The
   * transport delivers each transmission at most once.
   */
  copy: varint,
  /** The writes that the client has observed. The replica waits until it has applied them. */
  seen: causalHistoryCodec,
  envelope: remainingBytes,
}

export const ClientRequest = union(WireFormatByte.MultiMasterCall, {
  /**
   * Asks for a batch to be executed at most once. `replica` and `run` (an incarnation id) name the only
   * replica process that may execute the batch. Any other recipient only reports whether it has a record of
   * the batch.
   */
  Execute: { client, ...executeFields },
  /** Requests a `Here` reply from each replica that is ready to serve. */
  Locate: { client, requestId: varint },
  /**
   * An `Execute` of which the replica may have received a copy `ageMs` ago, or later. The replica can then tell whether
   * it may have forgotten the batch. Sent only to a process whose `run` ends with {@link RESEND_MARK}.
   */
  Resend: { client, ageMs: varint, ...executeFields },
})

/** Follows the incarnation id in the replies of a replica that reads `Resend`. */
export const RESEND_MARK = "+"

export type ClientRequest = CodecValue<typeof ClientRequest>
export type ExecuteRequest = Extract<ClientRequest, { readonly _tag: "Execute" | "Resend" }>

/**
 * A replica's reply to a client. `run` is the replica's incarnation. `number` identifies the batch by the
 * sequence number of its first command.
 */
export const Reply = union(WireFormatByte.MultiMasterCall, {
  /**
   * The batch was executed, and its results accompany this reply. `seen` identifies the writes that were on
   * the replica's disk when the replica sent the reply.
   */
  Answered: { run: text, number: varint, seen: causalHistoryCodec },
  /**
   * The replica has no record of the batch, and will not execute the transmission numbered `copy`.
   *
   * `isFinal` extends this statement to the whole group: no replica has a record of the batch. A record can
   * then appear only if the client submits the batch again. Even so, an earlier execution may have started
   * and caused external side effects.
   */
  Unrecorded: { run: text, number: varint, copy: varint, isFinal: flag },
  /**
   * The replica process identified by `run` refuses the batch. That process has not executed the batch and
   * never will, even if the client resends it.
   */
  Refused: { run: text, number: varint, detail: text },
  /**
   * Reply to `Locate`: the replica is ready to serve. `durable` identifies the writes that are on the
   * replica's disk. `server` is the NATS server to which the replica is connected. May carry `SLOW_MARK`.
   */
  Here: { run: text, requestId: varint, server: text, durable: causalHistoryCodec },
  /**
   * The replica refuses the batch, because it timed out waiting to receive writes that the client has already
   * observed. Those writes may have been lost on every replica. As with `Refused`, this replica process will
   * never execute the batch.
   */
  Behind: { run: text, number: varint },
  /**
   * The replica cannot serve requests now. It has not executed the batch, and will not execute any
   * transmission of the batch whose number is `copy` or lower.
   */
  Unavailable: { run: text, number: varint, copy: varint },
})

export type Reply = CodecValue<typeof Reply>

/**
 * Derives a 52-bit session id by hashing the client id and `number`, so that opening a session needs no round
 * trip. The probability of a hash collision is negligible.
 */
export function deriveSessionId(clientId: string, number: number): SessionId {
  return SessionId(Number.parseInt(digest(`${clientId}/${number}`).slice(0, 13), 16)) // 52 bits
}
