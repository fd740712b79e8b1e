import { decodeVote, Malformed, type Vote } from "@lockstep/core"
import { PartAssembler } from "../wire/part-assembler.ts"

/**
 * One network message of a replica's reply to a client. Replication modes that do not vote reuse the `Vote`
 * wire format, and put the encoded reply in its `statement` field.
 */
export type ReplyMessage = Vote

/** A slow replica attaches this to its reply to a probe, in place of outcomes. */
export const SLOW_MARK: Uint8Array = Uint8Array.of(1)

/** Whether the reply to a probe asks the client to prefer another replica. */
export function hasSlowMark({ bytes }: ReplyMessage): boolean {
  return bytes[0] === SLOW_MARK[0]
}

/**
 * Decodes a reply that arrived on the NATS subject of replica `from`, and passes the reply to `handle`.
 * Returns false if the reply is malformed, or if the sender named inside the reply is not `from`.
 */
export function decodeAndHandleReply<Reply>(
  { from, bytes }: { readonly from: string; readonly bytes: Uint8Array },
  decode: (statement: Uint8Array) => Reply,
  handle: (reply: Reply, message: ReplyMessage) => void,
): boolean {
  try {
    const message = decodeVote(bytes)
    if (message.replica !== from) return false
    handle(decode(Buffer.from(message.statement, "latin1")), message)
    return true
  } catch (cause) {
    if (cause instanceof Malformed) return false
    throw cause
  }
}

/**
 * Reassembles a batch's encoded outcomes from a reply that was split into several messages. If a fragment of
 * a different reply arrives, the fragments collected so far are discarded.
 */
export class ReplyAssembler {
  #partial: { readonly statement: string; readonly parts: PartAssembler } | undefined

  /** Adds a fragment. Returns the encoded outcomes once all fragments have arrived. */
  add({ statement, part, parts, bytes }: ReplyMessage): Buffer | undefined {
    if (parts <= 1) return Buffer.from(bytes)
    if (this.#partial?.statement !== statement || this.#partial.parts.count !== parts)
      this.#partial = { statement, parts: new PartAssembler(parts) }
    this.#partial.parts.add(part, Buffer.from(bytes))
    return this.#partial.parts.whole()
  }
}
