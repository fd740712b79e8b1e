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
  type CodecValue,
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
  /**
   * Checks that the replica is alive. Also tells the replica which batch attempts it may forget: all attempts
   * with a number lower than `probe`, except those listed in `open`.
   */
  Probe: { client, probe: varint, open: list(varint) },
  /**
   * Asks the receiving replica to coordinate the execution of a batch. A duplicate request does not start a
   * second execution.
   *
   * `witnesses` lists other replicas, each with the client's session name at that replica. One of them must
   * accept the write before the coordinator applies it. Resending the request with an empty list removes that
   * requirement. `copy` is a unique number for each transmission of the request.
   */
  Execute: {
    ...attemptFields,
    copy: varint,
    r: varint,
    writesBack: flag,
    witnesses: list(pair(replica, text)),
    envelope: bytes,
  },
  /**
   * Sent to a witness (a replica that must accept a write before the coordinator applies it) to settle an
   * attempt. If the witness has already accepted the attempt, it completes the write. Otherwise it promises
   * never to accept the attempt.
   */
  Fence: attemptFields,
})

export type LeaderlessRequest<Tag = string> = Extract<
  CodecValue<typeof LeaderlessRequest>,
  { readonly _tag: Tag }
>

/** Replies from leaderless replicas to clients. */
export const LeaderlessReply = union(Format.LeaderlessCall, {
  /** Reply to `Probe`. `serves` is true if the replica is willing to coordinate calls. */
  Here: { probe: varint, session: text, serves: flag, roster },
  /** The attempt completed. Its outcomes are attached to the message. */
  Answered: { attempt: varint },
  /**
   * The batch was executed, but its write has not reached a write quorum yet. `holders` lists the replicas
   * that are known to have the write on disk.
   */
  Held: { attempt: varint, holders: list(replica) },
  /**
   * The sender has not executed or accepted the attempt, and never will. `missing` lists the replicas that
   * did not reply to the sender.
   */
  Declined: { attempt: varint, detail: text, missing: list(replica) },
  /** The sender does not know the client's session and ignored this copy of the request. */
  Stranger: { attempt: varint, copy: varint },
})

export type LeaderlessReply<Tag = string> = Extract<
  CodecValue<typeof LeaderlessReply>,
  { readonly _tag: Tag }
>
