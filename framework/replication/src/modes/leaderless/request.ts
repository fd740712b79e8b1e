import type { ClientId } from "@lockstep/core"
import {
  bytes,
  client,
  flag,
  list,
  pair,
  replica,
  roster,
  text,
  union,
  type ValueOf,
  varint,
} from "../../wire/codec.ts"
import { Format } from "../../wire/formats.ts"

/**
 * Fields that identify one attempt to execute a batch, within the client's session at the receiving replica.
 */
export const attemptFields = { client, session: text, attempt: varint }

export interface AttemptId {
  readonly client: ClientId
  readonly session: string
  readonly attempt: number
}

/**
 * Requests from clients to leaderless replicas. Sent over core NATS, so any request may be lost or delayed.
 */
export const LeaderlessRequest = union(Format.LeaderlessCall, {
  /** Liveness probe. Also declares all attempts numbered below `probe` finished, except those in `open`. */
  Probe: { client, probe: varint, open: list(varint) },
  /**
   * Asks the receiver to coordinate a batch, unless it already does. `witnesses` lists each witness with the
   * client's session there. A resend with no witnesses waives them. `copy` is unique for each transmission.
   */
  Execute: {
    ...attemptFields,
    copy: varint,
    r: varint,
    writesBack: flag,
    witnesses: list(pair(replica, text)),
    envelope: bytes,
  },
  /** Asks a witness to complete the attempt if it has accepted it, and otherwise never to accept it. */
  Fence: attemptFields,
})

export type LeaderlessRequest<Tag = string> = Extract<
  ValueOf<typeof LeaderlessRequest>,
  { readonly _tag: Tag }
>

/** Replies from leaderless replicas to clients. */
export const LeaderlessReply = union(Format.LeaderlessCall, {
  /** Reply to `Probe`. `serves` is true if the replica is willing to coordinate calls. */
  Here: { probe: varint, session: text, serves: flag, roster },
  /** The attempt completed. Its outcomes are attached to the message. */
  Answered: { attempt: varint },
  /** The attempt was executed but has no write quorum yet. `holders` are known to have it on disk. */
  Held: { attempt: varint, holders: list(replica) },
  /**
   * The sender has not executed or accepted the attempt, and never will. `missing` lists the replicas that
   * did not reply to the sender.
   */
  Declined: { attempt: varint, detail: text, missing: list(replica) },
  /** The sender does not know the client's session and ignored this copy of the request. */
  Stranger: { attempt: varint, copy: varint },
})

export type LeaderlessReply<Tag = string> = Extract<ValueOf<typeof LeaderlessReply>, { readonly _tag: Tag }>
